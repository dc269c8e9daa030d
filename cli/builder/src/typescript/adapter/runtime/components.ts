// Calls the compiled components that the build nests into the application. They are added after the snapshot, so it has none of their state.

import { needHost } from "./snapshot.ts";

/** @param exports Empty if the build has left the component out. @param what Completes "the top level uses". */
export function guard<T extends object>(exports: T, what: string): () => T {
  const isPresent = Object.keys(exports).some((name) => name !== "default");
  return () => {
    if (!isPresent) throw new Error(`${what} is not available, because the build found no use of it in the source`);
    needHost(what);
    return exports;
  };
}
