// Finds the mount that has a path.

import { resolve } from "node:path";
import { invalidArgType } from "#std/errors/core.js";
import { getDirectories } from "wasi:filesystem/preopens@0.2.12";
import type { Descriptor } from "wasi:filesystem/types@0.2.12";
import { settings } from "../../runtime/settings.ts";
import { absentFiles, build, needHost } from "../../runtime/snapshot.ts";
import { reasonOf, systemError } from "./errors.ts";
import { setCreationMode } from "./modes.ts";

export type Path = string | URL | Uint8Array;

export const FOLLOW = { symlinkFollow: true };
export const NULL_FD = 3;
/** The image has no such files, and their descriptors are always open. */
export const DEVICES = new Map<Path, number>([["/dev/stdout", 1], ["/dev/stderr", 2], ["/dev/null", NULL_FD]]);
/** The start of a path in an installed package. The image has those files in /packages; see `imagePath` in build/sources.mjs. */
const PACKAGES = /^(\/app(\/.*?)??)?\/node_modules\//;
/** `process.cwd` is not reliable during `process.chdir`, because graceful-fs caches its result. */
export const working = { directory: settings.directory };
let mounts: [Descriptor, string][] | undefined;

export function invalidArgument(name: string, expected: string, code = "ERR_INVALID_ARG_TYPE"): TypeError {
  return Object.assign(new TypeError(`The "${name}" argument must be ${expected}`), { code });
}

export function textOf(path: Path, name = "path"): string {
  if (path instanceof URL && path.protocol !== "file:") throw invalidArgument("path", "a URL of scheme file", "ERR_INVALID_URL_SCHEME");
  if (path instanceof URL && path.host) throw invalidArgument("path", "a URL without a host", "ERR_INVALID_FILE_URL_HOST");
  if (path instanceof URL && /%2f/i.test(path.pathname)) throw invalidArgument("path", "a URL without encoded / characters", "ERR_INVALID_FILE_URL_PATH");
  const text = path instanceof URL ? decodeURIComponent(path.pathname) : path instanceof Uint8Array ? Buffer.from(path).toString() : path;
  if (typeof text !== "string") throw invalidArgType(name, ["string", "Buffer", "URL"], path);
  if (path instanceof Uint8Array && !Buffer.from(text).equals(path)) throw invalidArgument(name, "valid UTF-8", "ERR_INVALID_ARG_VALUE");
  if (text.includes("\0")) throw invalidArgument("path", "without null bytes", "ERR_INVALID_ARG_VALUE");
  return text;
}

function mountOf(path: string): [Descriptor, string] | undefined {
  if (!mounts) {
    // After any call of euston:files, too many open files cause an error instead of a trap.
    setCreationMode(0o777);
    mounts = getDirectories().toSorted(([, a], [, b]) => b.length - a.length);
  }
  return mounts.find(([, root]) => root === "/" || `${path}/`.startsWith(`${root}/`));
}

/** The meaning of `..`, and of a final `/` or `.`, depends on the files. The host interprets them unless the path passes through another mount. */
function unresolved(given: string, root: string): string | undefined {
  if (!given.includes("..") && !given.endsWith("/") && !given.endsWith("/.")) return undefined;
  const path = (given.startsWith("/") ? given : `${working.directory}/${given}`).replace(/\/+/g, "/");
  const children = Array.from(path.matchAll(/\/\.\.(?=\/|$)/g), ({ index }) => resolve("/", path.slice(0, index)));
  const staysInside = children.every((child) => child !== root && mountOf(child)?.[1] === root);
  return staysInside && (root === "/" || path.startsWith(`${root}/`)) && !path.includes("/node_modules/") ? path : undefined;
}

/** Runs an operation in the mount that has the path. */
export function at<T>(path: Path, syscall: string, operation: (mount: Descriptor, relative: string) => T): T {
  const given = textOf(path);
  const full = resolve(working.directory, given);
  // A container rarely has these, so a package such as dotenv can stay in the snapshot.
  if (build.isRunning && ["/app", settings.directory].some((top) => full.startsWith(`${top}/.env`) || full.startsWith(`${top}/node_modules/`))) {
    absentFiles.set(full, () => exists(full));
    throw systemError("no-entry", syscall, given);
  }
  needHost(`the file ${full}`);
  const stored = PACKAGES.test(full) ? full.replace(PACKAGES, "/packages/").replaceAll("node_modules/", "") : full;
  const found = mountOf(stored);
  if (!found || given === "") throw systemError("no-entry", syscall, given);
  const [mount, root] = found;
  try {
    return operation(mount, (unresolved(given, root) ?? stored).slice(root.length).replace(/^\//, "") || ".");
  } catch (error) {
    const reason = reasonOf(error);
    throw reason ? systemError(reason === "not-permitted" && !mount.getFlags().mutateDirectory ? "read-only" : reason, syscall, given) : error;
  }
}

export function exists(path: Path): boolean {
  try {
    return DEVICES.has(path) || Boolean(at(path, "stat", (mount, relative) => mount.statAt(FOLLOW, relative)));
  } catch {
    return false;
  }
}
