// The synchronous calls of `node:fs` on names and directories.

import { basename, dirname, join, relative as relativePath, resolve } from "node:path";
import { validateBoolean, validateInteger } from "#std/internal/validation.js";
import type { DirectoryEntry, DirectoryEntryStream } from "wasi:filesystem/types@0.2.12";
import { type Given, type Options, optionsOf } from "./descriptors.ts";
import { between, hasCode, reasonOf, systemError } from "./errors.ts";
import { modeOf, setCreationMode } from "./modes.ts";
import { at, DEVICES, FOLLOW, type Path, textOf, working } from "./mounts.ts";
import { DEVICE, Dirent, type Stats, statusOf, type Time, toStats, toTimestamp } from "./stats.ts";

const [X_OK, W_OK, S_IFDIR] = [1, 2, 0o40000];
export const IF_PRESENT = { throwIfNoEntry: false };
/** The host follows only relative links. A link that was made with an absolute target starts with this, and `readlink` restores it. */
const ABSOLUTE = ".//./";

function describe(syscall: "stat" | "lstat"): (path: Path, options?: Options) => Stats | undefined {
  return (path, options) => {
    try {
      return toStats(DEVICES.has(path) ? DEVICE : at(path, syscall, (mount, relative) => statusOf(mount, relative, syscall === "stat")), options?.bigint);
    } catch (error) {
      if (options?.throwIfNoEntry === false && hasCode(error, "ENOENT", "ENOTDIR")) return undefined;
      throw error;
    }
  };
}

const [stat, lstat] = [describe("stat"), describe("lstat")];

export function encoded(name: string, given?: Given): string | Buffer {
  const { encoding } = optionsOf(given);
  return !encoding ? name : String(encoding) === "buffer" ? Buffer.from(name) : Buffer.from(name).toString(encoding);
}

/** The host reports an error for an entry that another sandbox has just removed. */
function nextEntry(stream: DirectoryEntryStream): DirectoryEntry | undefined {
  for (;;) {
    try {
      return stream.readDirectoryEntry();
    } catch (error) {
      if (reasonOf(error) !== "no-entry") throw error;
    }
  }
}

export function entriesOf(path: Path): Dirent[] {
  return at(path, "scandir", (mount, relative) => {
    const directory = mount.openAt(FOLLOW, relative, { directory: true }, { read: true });
    const [stream, entries] = [directory.readDirectory(), [] as Dirent[]];
    try {
      for (let next = nextEntry(stream); next; next = nextEntry(stream)) entries.push(new Dirent(next.name, next.type, textOf(path)));
    } finally {
      for (const resource of [stream, directory]) resource[Symbol.dispose]();
    }
    return entries.sort((a, b) => (a.name < b.name ? -1 : 1));
  });
}

function readdir(path: Path, given?: Given): unknown[] {
  const [{ recursive, withFileTypes }, entries] = [optionsOf(given), entriesOf(path)];
  if (recursive) for (const entry of entries) if (entry.isDirectory()) entries.push(...entriesOf(join(entry.parentPath, entry.name)));
  if (withFileTypes) return entries.map((entry) => Object.assign(entry, { name: encoded(entry.name, given) }));
  return entries.map(({ name, parentPath }) => encoded(recursive ? relativePath(textOf(path), join(parentPath, name)) : name, given));
}

function opendir(path: Path, given?: Given): object {
  const entries = readdir(path, { ...optionsOf(given), withFileTypes: true });
  const [readSync, closeSync] = [(): unknown => entries.shift() ?? null, (): void => void (entries.length = 0)];
  const later = (call: () => unknown) => (done?: () => void) => (done ? process.nextTick(done, null, call()) : Promise.resolve(call()));
  async function* iterate(): AsyncGenerator {
    yield* entries.splice(0);
  }
  return { path, readSync, closeSync, read: later(readSync), close: later(closeSync), [Symbol.asyncIterator]: iterate };
}

/** If it is recursive, returns the first directory that it has created. */
function mkdir(path: Path, options?: Options | number | string): string | undefined {
  const { recursive = false, mode: given }: Options = typeof options === "object" ? (options ?? {}) : { mode: options };
  const mode = modeOf(typeof given === "function" ? 0o777 : (given ?? 0o777));
  validateBoolean(recursive, "options.recursive");
  return recursive ? createWithParents(textOf(path), mode) : void createDirectory(path, mode);
}

function createDirectory(path: Path, mode: number): void {
  at(path, "mkdir", (mount, relative) => (setCreationMode(mode), mount.createDirectoryAt(relative)));
}

/** Another sandbox may create the same directories meanwhile. */
function createWithParents(path: string, mode: number, hasParent = false): string | undefined {
  try {
    return createDirectory(path, mode), resolve(path);
  } catch (error) {
    if (hasCode(error, "ENOENT") && !hasParent && ![path, "."].includes(dirname(path))) {
      const [first, own] = [createWithParents(dirname(path), mode), createWithParents(path, mode, true)];
      return first ?? own;
    }
    if (stat(path, IF_PRESENT)?.isDirectory()) return undefined;
    throw error;
  }
}

function rm(path: Path, options?: Options): void {
  for (const name of ["force", "recursive"]) validateBoolean(options?.[name] ?? false, `options.${name}`);
  const status = lstat(path, { throwIfNoEntry: !options?.force });
  if (!status?.isDirectory()) return status && pathCalls.unlink(path);
  if (!options?.recursive) throw Object.assign(systemError("is-directory", "rm", textOf(path)), { code: "ERR_FS_EISDIR" });
  for (const { name } of entriesOf(path)) rm(`${textOf(path)}/${name}`, { recursive: true, force: true });
  pathCalls.rmdir(path);
}

function readlink(path: Path): string {
  const target = at(path, "readlink", (mount, relative) => mount.readlinkAt(relative));
  return target.startsWith(ABSOLUTE) ? resolve(realpath(dirname(textOf(path))), target) : target;
}

function symlink(target: string, path: string): void {
  const stored = target.startsWith("/") ? ABSOLUTE + relativePath(realpath(dirname(path)), target) : target;
  at(path, "symlink", (mount, relative) => mount.symlinkAt(stored, relative));
}

function rename(from: string, to: string): void {
  const target = dirname(from) !== dirname(to) && lstat(from, IF_PRESENT)?.isSymbolicLink() && readlink(from);
  // The new path may lead through the link itself, so it is resolved first.
  const moved = target && target.startsWith("/") && stat(dirname(to), IF_PRESENT) && join(realpath(dirname(to)), basename(to));
  at(to, "rename", (other, name) => at(from, "rename", (mount, relative) => mount.renameAt(relative, other, name)));
  // An absolute target is stored relative to the link's directory.
  if (target && moved && readlink(moved) !== target) {
    pathCalls.unlink(moved);
    symlink(target, moved);
  }
}

/** For a path that exists, and so has no cycle of links. The directory has no links. */
function withoutLinks(directory: string, path: string): string {
  return path.split("/").reduce((parent, name) => {
    const child = join(parent, name);
    return child !== parent && lstat(child, IF_PRESENT)?.isSymbolicLink() ? withoutLinks(parent, readlink(child)) : child;
  }, path.startsWith("/") ? "/" : directory);
}

function realpath(path: string): string {
  stat(path || ".");
  return withoutLinks(working.directory, path);
}

/** As for root, only execution needs a permission. */
function access(path: Path, given?: number | null): void {
  const wanted = given ?? 0;
  validateInteger(wanted, "mode", 0, 7);
  if (DEVICES.has(path) && !(wanted & X_OK)) return;
  at(path, "access", (mount, relative) => {
    const { mode } = statusOf(mount, relative);
    if (wanted & W_OK && !mount.getFlags().mutateDirectory) throw systemError("read-only", "access", textOf(path));
    if (wanted & X_OK && !(mode & (S_IFDIR | 0o111))) throw systemError("access", "access", textOf(path));
  });
}

function onPair(syscall: string, operation: (from: string, to: string) => void): (from: Path, to: Path) => void {
  return (first, second) => {
    const [from, to] = [textOf(first, "oldPath"), textOf(second, "newPath")];
    between(syscall, from, to, () => operation(from, to));
  };
}

export const pathCalls = {
  stat,
  lstat,
  readdir,
  opendir,
  mkdir,
  rm,
  access,
  mkdtemp(prefix: Path, given?: Given): string | Buffer {
    const path = textOf(prefix) + Array.from(crypto.getRandomValues(new Uint8Array(6)), (byte) => (byte % 36).toString(36)).join("");
    const result = encoded(path, given);
    return createDirectory(path, 0o700), result;
  },
  realpath: (path: Path, given?: Given): string | Buffer => encoded(realpath(textOf(path)), given),
  readlink: (path: Path, given?: Given): string | Buffer => encoded(readlink(path), given),
  symlink: onPair("symlink", symlink),
  link: onPair("link", (from, to) => at(to, "link", (target, name) => at(from, "link", (mount, relative) => mount.linkAt({}, relative, target, name)))),
  rename: onPair("rename", rename),
  unlink: (path: Path): void => at(path, "unlink", (mount, relative) => mount.unlinkFileAt(relative)),
  rmdir: (path: Path, options?: Options): void => (options?.recursive && lstat(path)?.isDirectory() ? rm(path, options) : at(path, "rmdir", (mount, relative) => mount.removeDirectoryAt(relative))),
  lutimes: (path: Path, atime: Time, mtime: Time): void => at(path, "lutime", (mount, relative) => mount.setTimesAt({}, relative, toTimestamp(atime), toTimestamp(mtime))),
  utimes: (path: Path, atime: Time, mtime: Time): void => at(path, "utime", (mount, relative) => mount.setTimesAt(FOLLOW, relative, toTimestamp(atime), toTimestamp(mtime))),
};
