// The synchronous calls of `node:fs` on names and directories.

import { dirname, join, relative as relativePath, resolve } from "node:path";
import { notSupported } from "../missing.ts";
import { type Given, type Options, optionsOf, read, withFile, write } from "./descriptors.ts";
import { at, exists, FOLLOW, invalidArgument, type Path, systemError, textOf } from "./mounts.ts";
import { Dirent, type Stats, type Time, toStats, toTimestamp } from "./stats.ts";

const [W_OK, COPYFILE_EXCL] = [2, 1];
const IF_PRESENT = { throwIfNoEntry: false };

function describe(syscall: "stat" | "lstat"): (path: Path, options?: Options) => Stats | undefined {
  const flags = syscall === "stat" ? FOLLOW : {};
  return (path, options) => {
    try {
      return at(path, syscall, (mount, relative) => toStats(mount.statAt(flags, relative), mount.metadataHashAt(flags, relative), options?.bigint));
    } catch (error) {
      if (options?.throwIfNoEntry === false && /^(ENOENT|ENOTDIR)$/.test((error as { code: string }).code)) return undefined;
      throw error;
    }
  };
}

const [stat, lstat] = [describe("stat"), describe("lstat")];

function encoded(name: string, given?: Given): string | Buffer {
  const { encoding } = optionsOf(given);
  return !encoding ? name : String(encoding) === "buffer" ? Buffer.from(name) : Buffer.from(name).toString(encoding);
}

function entriesOf(path: Path): Dirent[] {
  return at(path, "scandir", (mount, relative) => {
    const directory = mount.openAt(FOLLOW, relative, { directory: true }, { read: true });
    const [stream, entries] = [directory.readDirectory(), [] as Dirent[]];
    try {
      for (let next = stream.readDirectoryEntry(); next; next = stream.readDirectoryEntry()) entries.push(Object.assign(new Dirent(next.type), { name: next.name, parentPath: textOf(path) }));
    } finally {
      for (const resource of [stream, directory]) resource[Symbol.dispose]();
    }
    return entries.sort((a, b) => (a.name < b.name ? -1 : 1));
  });
}

function readdir(path: Path, given?: Given): unknown[] {
  const [{ recursive, withFileTypes }, entries] = [optionsOf(given), entriesOf(path)];
  if (recursive) for (const entry of entries) if (entry.isDirectory()) entries.push(...entriesOf(join(entry.parentPath, entry.name)));
  return withFileTypes ? entries : entries.map(({ name, parentPath }) => encoded(recursive ? relativePath(textOf(path), join(parentPath, name)) : name, given));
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
function mkdir(path: Path, options?: Options): string | undefined {
  const full = resolve(textOf(path));
  if (options?.recursive && (full === "/" || stat(path, IF_PRESENT)?.isDirectory())) return undefined;
  const first = options?.recursive ? ((exists(dirname(full)) ? undefined : mkdir(dirname(full), options)) ?? full) : undefined;
  at(path, "mkdir", (mount, relative) => mount.createDirectoryAt(relative));
  return first;
}

function rm(path: Path, options?: Options): void {
  const status = lstat(path, { throwIfNoEntry: !options?.force });
  if (!status?.isDirectory()) return status && pathCalls.unlink(path);
  if (!options?.recursive) throw Object.assign(systemError("is-directory", "rm", textOf(path)), { code: "ERR_FS_EISDIR" });
  for (const { name } of entriesOf(path)) rm(join(textOf(path), name), options);
  pathCalls.rmdir(path);
}

function readlink(path: Path): string {
  return at(path, "readlink", (mount, relative) => mount.readlinkAt(relative));
}

/** For an absolute path that exists, and so has no cycle of links. */
function withoutLinks(path: string): string {
  if (path === "/") return path;
  const parent = withoutLinks(dirname(path));
  return lstat(path, IF_PRESENT)?.isSymbolicLink() ? withoutLinks(resolve(parent, readlink(path))) : join(parent, path.slice(path.lastIndexOf("/")));
}

function copyFile(from: Path, to: Path, mode = 0): void {
  const status = stat(from) as Stats;
  if (status.isDirectory()) throw systemError("is-directory", "copyfile", textOf(from));
  if (!(mode & COPYFILE_EXCL) && status.ino === stat(to, IF_PRESENT)?.ino) return;
  const part = new Uint8Array(65_536);
  withFile(from, "r", (source) => withFile(to, mode & COPYFILE_EXCL ? "wx" : "w", (target) => {
    for (let count = read(source, part); count > 0; count = read(source, part)) write(target, part, 0, count);
  }));
}

function cp(source: Path, target: Path, options: Options & { filter?: (from: string, to: string) => unknown } = {}): void {
  const [from, to] = [textOf(source), textOf(target)];
  const isWanted = !options.filter || options.filter(from, to);
  if (isWanted instanceof Promise) throw notSupported("an asynchronous filter of fs.cp");
  if (!isWanted) return;
  if (`${resolve(to)}/`.startsWith(`${resolve(from)}/`)) throw invalidArgument("dest", "outside the source", "ERR_FS_CP_EINVAL");
  const status = (options.dereference ? stat : lstat)(from) as Stats;
  const isTree = options.recursive && status.isDirectory();
  mkdir(isTree ? to : dirname(to), { recursive: true });
  if (isTree) return entriesOf(from).forEach(({ name }) => cp(join(from, name), join(to, name), options));
  if (status.isSymbolicLink()) return pathCalls.symlink(options.verbatimSymlinks ? readlink(from) : resolve(dirname(from), readlink(from)), to);
  if (options.force === false && !options.errorOnExist && exists(to)) return;
  copyFile(from, to, options.force === false ? COPYFILE_EXCL : 0);
  if (options.preserveTimestamps) pathCalls.utimes(to, status.atime, status.mtime);
}

export const pathCalls = {
  stat,
  lstat,
  readdir,
  opendir,
  mkdir,
  rm,
  copyFile,
  cp,
  access: (path: Path, mode = 0): void => at(path, "access", (mount, relative) => {
    mount.statAt(FOLLOW, relative);
    if (mode & W_OK && !mount.getFlags().mutateDirectory) throw systemError("read-only", "access", textOf(path));
  }),
  mkdtemp(prefix: Path, given?: Given): string | Buffer {
    const path = textOf(prefix) + Array.from(crypto.getRandomValues(new Uint8Array(6)), (byte) => (byte % 36).toString(36)).join("");
    const result = encoded(path, given);
    return mkdir(path), result;
  },
  realpath: (path: Path, given?: Given): string | Buffer => (stat(path), encoded(withoutLinks(resolve(textOf(path))), given)),
  readlink: (path: Path, given?: Given): string | Buffer => encoded(readlink(path), given),
  /** The host follows only relative links. */
  symlink: (target: Path, path: Path): void => at(path, "symlink", (mount, relative) => mount.symlinkAt(textOf(target).startsWith("/") ? relativePath(dirname(textOf(path)), textOf(target)) || "." : textOf(target), relative)),
  link: (from: Path, to: Path): void => at(to, "link", (target, name) => at(from, "link", (mount, relative) => mount.linkAt({}, relative, target, name))),
  rename: (from: Path, to: Path): void => at(to, "rename", (target, name) => at(from, "rename", (mount, relative) => mount.renameAt(relative, target, name))),
  unlink: (path: Path): void => at(path, "unlink", (mount, relative) => mount.unlinkFileAt(relative)),
  rmdir: (path: Path, options?: Options): void => (options?.recursive && lstat(path)?.isDirectory() ? rm(path, options) : at(path, "rmdir", (mount, relative) => mount.removeDirectoryAt(relative))),
  utimes: (path: Path, atime: Time, mtime: Time): void => at(path, "utime", (mount, relative) => mount.setTimesAt(FOLLOW, relative, toTimestamp(atime), toTimestamp(mtime))),
};
