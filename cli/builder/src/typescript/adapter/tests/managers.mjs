// The releases of the package managers that packages.test.mjs runs. check.sh installs them into the cache beforehand.

import { tmpdir } from "node:os";
import { provideManager } from "../build/packages/manager.mjs";

export const RELEASES = ["npm@11.6.2", "pnpm@10.18.3", "pnpm@12.31.0", "yarn@1.22.22", "yarn@4.19.0"];

/** A value for PATH that has the release. @param {string} release */
export function pathWith(release) {
  const [name, version] = release.split("@");
  return provideManager({ name, version }, tmpdir()).env.PATH;
}
