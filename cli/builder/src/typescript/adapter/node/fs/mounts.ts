// Finds the mount that has a path, and gives the host's errors Node.js's form.

import { resolve } from "node:path";
import { getDirectories } from "wasi:filesystem/preopens@0.2.12";
import type { Descriptor } from "wasi:filesystem/types@0.2.12";
import { absentFiles, build, needHost } from "../../runtime/snapshot.ts";

export type Path = string | URL | Uint8Array;

export const FOLLOW = { symlinkFollow: true };
/** The code, Linux's number and the description. */
const ERRORS: Record<string, [string, number, string] | undefined> = {
  access: ["EACCES", 13, "permission denied"],
  "bad-descriptor": ["EBADF", 9, "bad file descriptor"],
  "cross-device": ["EXDEV", 18, "cross-device link not permitted"],
  exist: ["EEXIST", 17, "file already exists"],
  "insufficient-space": ["ENOSPC", 28, "no space left on device"],
  invalid: ["EINVAL", 22, "invalid argument"],
  "is-directory": ["EISDIR", 21, "illegal operation on a directory"],
  loop: ["ELOOP", 40, "too many symbolic links encountered"],
  "name-too-long": ["ENAMETOOLONG", 36, "name too long"],
  "no-entry": ["ENOENT", 2, "no such file or directory"],
  "not-directory": ["ENOTDIR", 20, "not a directory"],
  "not-empty": ["ENOTEMPTY", 39, "directory not empty"],
  "not-permitted": ["EPERM", 1, "operation not permitted"],
  "read-only": ["EROFS", 30, "read-only file system"],
  "too-many-files": ["EMFILE", 24, "too many open files"],
};
/** The start of a path in an installed package. The image has those files in /packages; see `imagePath` in build/sources.mjs. */
const PACKAGES = /^(\/app(\/.*?)??)?\/node_modules\//;
let mounts: [Descriptor, string][] | undefined;

export function invalidArgument(name: string, expected: string, code = "ERR_INVALID_ARG_TYPE"): TypeError {
  return Object.assign(new TypeError(`The "${name}" argument must be ${expected}`), { code });
}

export function textOf(path: Path): string {
  if (path instanceof URL && path.protocol !== "file:") throw invalidArgument("path", "a URL of scheme file", "ERR_INVALID_URL_SCHEME");
  if (path instanceof URL && /%2f/i.test(path.pathname)) throw invalidArgument("path", "a URL without encoded / characters", "ERR_INVALID_FILE_URL_PATH");
  const text = path instanceof URL ? decodeURIComponent(path.pathname) : path instanceof Uint8Array ? Buffer.from(path).toString() : path;
  if (typeof text !== "string") throw invalidArgument("path", "of type string or an instance of Buffer or URL");
  if (text.includes("\0")) throw invalidArgument("path", "without null bytes", "ERR_INVALID_ARG_VALUE");
  return text;
}

export function systemError(reason: string, syscall: string, path?: string): Error {
  const [code, number, text] = ERRORS[reason] ?? ["EIO", 5, reason];
  return Object.assign(new Error(`${code}: ${text}, ${syscall}${path === undefined ? "" : ` '${path}'`}`), { errno: -number, code, syscall }, path !== undefined && { path });
}

export function systemCall<T>(syscall: string, path: string | undefined, operation: () => T): T {
  try {
    return operation();
  } catch (error) {
    const reason = (error as { payload?: string }).payload;
    throw reason ? systemError(reason, syscall, path) : error;
  }
}

/** Runs an operation in the mount that has the path. */
export function at<T>(path: Path, syscall: string, operation: (mount: Descriptor, relative: string) => T): T {
  const given = textOf(path);
  const full = resolve(given);
  // A container rarely has these, so a package such as dotenv can stay in the snapshot.
  if (build.isRunning && /^\/app\/(\.env|node_modules\/)/.test(full)) {
    absentFiles.set(full, () => exists(full));
    throw systemError("no-entry", syscall, given);
  }
  needHost(`the file ${full}`);
  const stored = PACKAGES.test(full) ? full.replace(PACKAGES, "/packages/").replaceAll("node_modules/", "") : full;
  mounts ??= getDirectories().toSorted(([, a], [, b]) => b.length - a.length);
  const mount = mounts.find(([, root]) => root === "/" || `${stored}/`.startsWith(`${root}/`));
  if (!mount || given === "") throw systemError("no-entry", syscall, given);
  return systemCall(syscall, given, () => operation(mount[0], stored.slice(mount[1].length).replace(/^\//, "") || "."));
}

export function exists(path: Path): boolean {
  try {
    return Boolean(at(path, "stat", (mount, relative) => mount.statAt(FOLLOW, relative)));
  } catch {
    return false;
  }
}
