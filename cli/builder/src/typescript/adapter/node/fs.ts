// The common part of `node:fs`, on the container's files. unenv supplies errors for the rest.

import { resolve } from "node:path";
import { Readable, Writable } from "node:stream";
import upstream from "unenv/node/fs";
import { getDirectories } from "wasi:filesystem/preopens@0.2.12";
import type { Descriptor, DescriptorFlags, DescriptorType, OpenFlags } from "wasi:filesystem/types@0.2.12";
import { absentFiles, build, needHost } from "../runtime/snapshot.ts";

type Path = string | URL;
type Options = { encoding?: BufferEncoding | null; flag?: string; flags?: string; start?: number; end?: number; [name: string]: unknown };

const READ_BYTES = 65_536;
const FOLLOW = { symlinkFollow: true };
const CODES: Record<string, string> = {
  access: "EACCES",
  exist: "EEXIST",
  "insufficient-space": "ENOSPC",
  "is-directory": "EISDIR",
  "name-too-long": "ENAMETOOLONG",
  "no-entry": "ENOENT",
  "not-directory": "ENOTDIR",
  "not-empty": "ENOTEMPTY",
  "not-permitted": "EPERM",
  "read-only": "EROFS",
};
let mounts: [Descriptor, string][] | undefined;

/** Only a process has one. */
export const standardInput: { readAll?: () => Buffer } = {};

function isStandardInput(path: unknown): boolean {
  return path === 0 || path === "/dev/stdin";
}

function absolute(path: Path): string {
  return resolve(path instanceof URL ? decodeURIComponent(path.pathname) : String(path));
}

function optionsOf(given?: Options | BufferEncoding | null): Options {
  return typeof given === "string" ? { encoding: given } : (given ?? {});
}

/** Runs an operation in the mount that has the path, and gives its error Node.js's form. */
export function at<T>(path: Path, syscall: string, operation: (mount: Descriptor, relative: string) => T): T {
  const full = absolute(path);
  try {
    // A container rarely has these, so a package such as dotenv can stay in the snapshot.
    if (build.isRunning && /^\/app\/(\.env|node_modules\/)/.test(full)) {
      absentFiles.set(full, () => existsSync(full));
      throw { payload: "no-entry" };
    }
    needHost(`the file ${full}`);
    mounts ??= getDirectories().toSorted(([, a], [, b]) => b.length - a.length);
    const mount = mounts.find(([, root]) => root === "/" || `${full}/`.startsWith(`${root}/`));
    if (!mount) throw { payload: "no-entry" };
    return operation(mount[0], full.slice(mount[1].length).replace(/^\//, "") || ".");
  } catch (error) {
    const reason = (error as { payload?: string }).payload;
    if (!reason) throw error;
    const code = CODES[reason] ?? "EIO";
    throw Object.assign(new Error(`${code}: ${reason}, ${syscall} '${full}'`), { code, syscall, path: full });
  }
}

/** A file is open only during one call, so that no request leaves a handle behind. */
function withFile<T>(path: Path, open: OpenFlags, flags: DescriptorFlags, operation: (file: Descriptor) => T): T {
  return at(path, "open", (mount, relative) => {
    const file = mount.openAt(FOLLOW, relative, open, flags);
    try {
      return operation(file);
    } finally {
      file[Symbol.dispose]();
    }
  });
}

function readRange(path: Path, start: number, length: number): Buffer {
  return withFile(path, {}, { read: true }, (file) => {
    const chunks: Uint8Array[] = [];
    for (let offset = start; offset < start + length; ) {
      const [bytes] = file.read(BigInt(Math.min(READ_BYTES, start + length - offset)), BigInt(offset));
      if (bytes.length === 0) break;
      chunks.push(bytes);
      offset += bytes.length;
    }
    return Buffer.concat(chunks);
  });
}

class Entry {
  readonly #type: DescriptorType;

  constructor(type: DescriptorType) {
    this.#type = type;
  }

  isFile(): boolean {
    return this.#type === "regular-file";
  }

  isDirectory(): boolean {
    return this.#type === "directory";
  }

  isSymbolicLink(): boolean {
    return this.#type === "symbolic-link";
  }
}

function stat(path: Path, options?: Options): (Entry & { size: number }) | undefined {
  if (options?.throwIfNoEntry === false && !existsSync(path)) return undefined;
  const { type, size, dataModificationTimestamp: time } = at(path, "stat", (mount, relative) => mount.statAt(FOLLOW, relative));
  const mtimeMs = Number(time?.seconds ?? 0) * 1000 + Math.floor((time?.nanoseconds ?? 0) / 1e6);
  const mtime = new Date(mtimeMs);
  return Object.assign(new Entry(type), { size: Number(size), ino: 0, mode: 0o644, mtimeMs, mtime, atime: mtime, ctime: mtime, birthtime: mtime });
}

function existsSync(path: Path): boolean {
  try {
    return Boolean(stat(path));
  } catch {
    return false;
  }
}

function writeFile(path: Path, data: string | Uint8Array, given?: Options | BufferEncoding): void {
  const { encoding, flag = "w" } = optionsOf(given);
  const bytes = typeof data === "string" ? Buffer.from(data, encoding ?? "utf8") : data;
  withFile(path, { create: true, truncate: flag.startsWith("w"), exclusive: flag.includes("x") }, { write: true }, (file) => {
    const start = file.stat().size;
    for (let done = 0; done < bytes.length; ) done += Number(file.write(bytes.subarray(done), start + BigInt(done)));
  });
}

function readdir(path: Path, options?: Options): (string | Entry)[] {
  if (options?.recursive) throw new Error("fs.readdir does not support the option recursive");
  return withFile(path, { directory: true }, { read: true }, (directory) => {
    const stream = directory.readDirectory();
    const entries: (Entry & { name: string })[] = [];
    for (let next = stream.readDirectoryEntry(); next; next = stream.readDirectoryEntry()) entries.push(Object.assign(new Entry(next.type), { name: next.name }));
    stream[Symbol.dispose]();
    return entries.sort((a, b) => (a.name < b.name ? -1 : 1)).map((entry) => (options?.withFileTypes ? entry : entry.name));
  });
}

function mkdir(path: Path, options?: Options): void {
  if (options?.recursive) {
    if (absolute(path) === "/" || existsSync(path)) return;
    mkdir(resolve(absolute(path), ".."), options);
  }
  at(path, "mkdir", (mount, relative) => mount.createDirectoryAt(relative));
}

function rm(path: Path, options?: Options): void {
  if (options?.force && !existsSync(path)) return;
  if (!options?.recursive || !stat(path)?.isDirectory()) return calls.unlink(path);
  for (const name of readdir(path)) rm(`${absolute(path)}/${name as string}`, options);
  calls.rmdir(path);
}

/** Loggers such as pino write to the descriptors of the standard streams. */
function write(descriptor: number, data: string | Uint8Array): number {
  if (descriptor !== 1 && descriptor !== 2) throw new Error("fs.write supports only standard output and standard error");
  (descriptor === 1 ? process.stdout : process.stderr).write(data);
  return Buffer.byteLength(data);
}

const calls = {
  write,
  stat,
  lstat: stat,
  writeFile,
  readdir,
  mkdir,
  rm,
  readFile(path: Path, given?: Options | BufferEncoding): string | Buffer {
    const [bytes, { encoding }] = [(isStandardInput(path) && standardInput.readAll?.()) || readRange(path, 0, Infinity), optionsOf(given)];
    return encoding ? bytes.toString(encoding) : bytes;
  },
  appendFile: (path: Path, data: string | Uint8Array, given?: Options | BufferEncoding): void => writeFile(path, data, { flag: "a", ...optionsOf(given) }),
  copyFile: (from: Path, to: Path): void => writeFile(to, readRange(from, 0, Infinity)),
  access: (path: Path): void => void stat(path),
  realpath: (path: Path): string => (stat(path), absolute(path)),
  unlink: (path: Path): void => at(path, "unlink", (mount, relative) => mount.unlinkFileAt(relative)),
  rmdir: (path: Path): void => at(path, "rmdir", (mount, relative) => mount.removeDirectoryAt(relative)),
  rename: (from: Path, to: Path): void => at(to, "rename", (target, name) => at(from, "rename", (mount, relative) => mount.renameAt(relative, target, name))),
};

/** Runs a call now, and passes its outcome to a callback later. */
function later(call: () => unknown, done: (error: Error | null, result?: unknown) => unknown): void {
  try {
    process.nextTick(done, null, call());
  } catch (error) {
    process.nextTick(done, error);
  }
}

function createReadStream(path: Path, given?: Options | BufferEncoding): Readable {
  const { encoding, start = 0, end = Infinity } = optionsOf(given);
  let offset = start;
  const stream = new Readable({
    encoding: encoding ?? undefined,
    read() {
      const bytes = readRange(path, offset, Math.min(READ_BYTES, end + 1 - offset));
      offset += bytes.length;
      this.push(bytes.length > 0 ? bytes : null);
    },
  });
  process.nextTick(() => existsSync(path) && stream.emit("open"));
  return Object.assign(stream, { path, close: () => stream.destroy() });
}

function createWriteStream(path: Path, given?: Options | BufferEncoding): Writable {
  const stream = Object.assign(
    new Writable({
      construct: (done) => later(() => writeFile(path, "", { flag: optionsOf(given).flags }), (error) => (done(error), error || stream.emit("open"))),
      write: (chunk: Buffer, _, done) => later(() => (calls.appendFile(path, chunk), (stream.bytesWritten += chunk.length)), done),
    }),
    { path, bytesWritten: 0, close: (): unknown => stream.end() },
  );
  return stream;
}

const promises = { ...(upstream as { promises?: object }).promises } as Record<string, (...args: unknown[]) => Promise<unknown>>;
const fs: Record<string, unknown> = { ...upstream, promises, existsSync, createReadStream, createWriteStream, Stats: Entry, Dirent: Entry };
for (const [name, call] of Object.entries(calls) as [string, (...args: unknown[]) => unknown][]) {
  promises[name] = async (...args) => call(...args);
  fs[`${name}Sync`] = call;
  fs[name] = (...args: unknown[]): void => later(() => call(...args.slice(0, -1)), args.at(-1) as () => void);
}

export default fs;
