// What build/process/snapshot.mjs passes to the runtime.

import { settings as shared, type Settings } from "../runtime/settings.ts";

export const settings = shared as Settings & {
  entry: string;
  /** The packages' modules that the entry always imports. */
  preload: string[];
  /** The modules that must not be evaluated during the build. Unset in the run that finds them. */
  deferred?: string[];
  /** Whether the component imports wasi:sockets and euston:process/tls. */
  hasSockets: boolean;
  /** Whether `node:http` opens its own connections to hosts outside the cluster. A released project keeps the node's proxy and metrics for them. */
  connectsOutside: boolean;
  /** Whether it imports euston:process/server. */
  hasServer: boolean;
  /** Whether the image has the archive of intl/. */
  hasIntl: boolean;
};
