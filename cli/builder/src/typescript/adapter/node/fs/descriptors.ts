// The synchronous calls of `node:fs` that open, read and write files.

import type { Descriptor } from "wasi:filesystem/types@0.2.12";
import { atEnd } from "#mode/loop.ts";
import { at, invalidArgument, type Path, systemCall, systemError } from "./mounts.ts";
import { type Stats, type Time, toStats, toTimestamp } from "./stats.ts";

export type Options = { encoding?: BufferEncoding | null; flag?: string | number; signal?: AbortSignal; [name: string]: unknown };
export type Given = Options | BufferEncoding | null;
type Position = number | bigint | null;
type Range = { offset?: number; length?: number; position?: Position };
type OpenFile = { file?: Descriptor; reopen: () => Descriptor; flags: number; position: number };

const [O_WRONLY, O_RDWR, O_CREAT, O_EXCL, O_TRUNC, O_APPEND, O_DSYNC, O_DIRECTORY, O_NOFOLLOW] = [1, 2, 64, 128, 512, 1024, 4096, 65_536, 131_072];
const LETTERS: Record<string, number> = { r: 0, w: O_WRONLY | O_CREAT | O_TRUNC, a: O_WRONLY | O_CREAT | O_APPEND, x: O_EXCL, s: O_DSYNC, "+": O_RDWR };
const PART_BYTES = 1 << 20;
const FILES_MAX = 1024;

const files = new Map<number, OpenFile>();
let lastNumber = 2;

/** Only a process has one. */
export const standardInput: { readAll?: () => Buffer } = {};

export function optionsOf(given?: Given): Options {
  const options = typeof given === "string" ? { encoding: given } : (given ?? {});
  if (typeof options !== "object") throw invalidArgument("options", "of type string or object");
  if (options.encoding && String(options.encoding) !== "buffer" && !Buffer.isEncoding(options.encoding)) throw invalidArgument("encoding", "a known encoding", "ERR_INVALID_ARG_VALUE");
  options.signal?.throwIfAborted();
  return options;
}

function bytesOf(data: unknown): Uint8Array {
  if (!ArrayBuffer.isView(data)) throw invalidArgument("buffer", "an instance of Buffer, TypedArray, or DataView");
  return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
}

function checkRange(name: string, value: number, max: number): void {
  if (typeof value !== "number") throw invalidArgument(name, "of type number");
  if (!Number.isInteger(value) || value < 0 || value > max) throw Object.assign(new RangeError(`The value of "${name}" is out of range. Received ${value}`), { code: "ERR_OUT_OF_RANGE" });
}

/** The part of the data, and the position unless that is the file's own. */
function select(data: unknown, args: unknown[]): [Uint8Array, number | undefined] {
  const { offset, length, position } = (args[0] && typeof args[0] === "object" ? args[0] : { offset: args[0], length: args[1], position: args[2] }) as Range;
  const [bytes, start] = [bytesOf(data), offset ?? 0];
  checkRange("offset", start, bytes.length);
  checkRange("length", length ?? 0, bytes.length - start);
  return [bytes.subarray(start, start + (length ?? bytes.length)), (position ?? -1) >= 0 ? Number(position) : undefined];
}

/** A handler's request must leave no handle behind, so a later request opens the file again. */
function attach(state: OpenFile, file: Descriptor): Descriptor {
  atEnd(() => void (state.file?.[Symbol.dispose](), (state.file = undefined)));
  return (state.file = file);
}

function use<T>(fd: number, syscall: string, operation: (file: Descriptor, state: OpenFile) => T): T {
  checkRange("fd", fd, 2 ** 31 - 1);
  const state = files.get(fd);
  if (!state) throw systemError("bad-descriptor", syscall);
  return systemCall(syscall, undefined, () => operation(state.file ?? attach(state, state.reopen()), state));
}

export function open(path: Path, given?: string | number | null): number {
  if (path === "/dev/stdout" || path === "/dev/stderr") return path === "/dev/stdout" ? 1 : 2;
  if (typeof given !== "number" && !/^(rs?|sr|wx?|xw|a[xs]?|[xs]a)\+?$/.test(given ?? "r")) throw invalidArgument("flags", "valid", "ERR_INVALID_ARG_VALUE");
  if (files.size >= FILES_MAX) throw systemError("too-many-files", "open");
  const flags = typeof given === "number" ? given : [...(given ?? "r")].reduce((sum, letter) => sum | LETTERS[letter], 0);
  const has = (bits: number): boolean => (flags & bits) !== 0;
  const access = { read: has(O_RDWR) || !has(O_WRONLY), write: has(O_WRONLY | O_RDWR) };
  const reopen = (how = {}): Descriptor => at(path, "open", (mount, relative) => mount.openAt({ symlinkFollow: !has(O_NOFOLLOW) }, relative, how, access));
  const state = { reopen, flags, position: 0 };
  attach(state, reopen({ create: has(O_CREAT), exclusive: has(O_EXCL), truncate: has(O_TRUNC), directory: has(O_DIRECTORY) }));
  do lastNumber = lastNumber < 2 ** 30 ? lastNumber + 1 : 3;
  while (files.has(lastNumber));
  files.set(lastNumber, state);
  return lastNumber;
}

function isOutput(fd: number): boolean {
  return fd === 1 || fd === 2;
}

export function close(fd: number): void {
  if (!isOutput(fd)) use(fd, "close", (file, state) => (files.delete(fd), (state.file = undefined), file[Symbol.dispose]()));
}

export function withFile<T>(target: Path | number, flags: string | number, operation: (fd: number) => T): T {
  const fd = typeof target === "number" ? target : open(target, flags);
  try {
    return operation(fd);
  } finally {
    if (fd !== target) close(fd);
  }
}

export function read(fd: number, data: unknown, ...range: unknown[]): number {
  const [target, position] = select(data, range);
  return use(fd, "read", (file, state) => {
    let count = 0;
    while (count < target.length) {
      const [bytes] = file.read(BigInt(Math.min(PART_BYTES, target.length - count)), BigInt((position ?? state.position) + count));
      if (bytes.length === 0) break;
      target.set(bytes, count);
      count += bytes.length;
    }
    if (position === undefined) state.position += count;
    return count;
  });
}

export function write(fd: number, data: unknown, ...range: unknown[]): number {
  const [bytes, position] = typeof data === "string" ? select(Buffer.from(data, range[1] as BufferEncoding), [0, null, range[0]]) : select(data, range);
  if (isOutput(fd)) return (fd === 1 ? process.stdout : process.stderr).write(bytes), bytes.length;
  return use(fd, "write", (file, state) => {
    if (!(state.flags & (O_WRONLY | O_RDWR))) throw systemError("bad-descriptor", "write");
    const start = state.flags & O_APPEND ? Number(file.stat().size) : (position ?? state.position);
    for (let count = 0; count < bytes.length; ) count += Number(file.write(bytes.subarray(count, count + PART_BYTES), BigInt(start + count)));
    if (position === undefined) state.position = start + bytes.length;
    if (state.flags & O_DSYNC) file.sync();
    return bytes.length;
  });
}

function readRest(fd: number): Buffer {
  const size = use(fd, "read", (file, { position }) => {
    const status = file.stat();
    if (status.type === "directory") throw systemError("is-directory", "read");
    return Math.max(Number(status.size) - position, 0);
  });
  const bytes = Buffer.alloc(size);
  return bytes.subarray(0, read(fd, bytes));
}

function fsync(fd: number): void {
  if (!isOutput(fd)) use(fd, "fsync", (file) => file.sync());
}

function writeFile(target: Path | number, data: unknown, given?: Given): void {
  const { encoding, flag, flush } = optionsOf(given);
  const bytes = typeof data === "string" ? Buffer.from(data, encoding ?? "utf8") : bytesOf(data);
  withFile(target, flag ?? "w", (fd) => (write(fd, bytes), flush && fsync(fd)));
}

function vectored(transfer: typeof read): (fd: number, parts: unknown[], position?: Position) => number {
  return (fd, parts, position) => {
    if (!Array.isArray(parts)) throw invalidArgument("buffers", "an ArrayBufferView[]");
    return parts.map(bytesOf).reduce((sum, part) => sum + transfer(fd, part, 0, null, typeof position === "number" ? position + sum : null), 0);
  };
}

export const fileCalls = {
  open,
  close,
  read,
  write,
  readv: vectored(read),
  writev: vectored(write),
  fsync,
  fdatasync: fsync,
  fstat: (fd: number, options?: Options): Stats => use(fd, "fstat", (file) => toStats(file.stat(), file.metadataHash(), options?.bigint)),
  ftruncate: (fd: number, length = 0): void => use(fd, "ftruncate", (file) => file.setSize(BigInt(Math.max(length, 0)))),
  futimes: (fd: number, atime: Time, mtime: Time): void => use(fd, "futime", (file) => file.setTimes(toTimestamp(atime), toTimestamp(mtime))),
  truncate: (path: Path, length?: number): void => withFile(path, "r+", (fd) => fileCalls.ftruncate(fd, length)),
  writeFile,
  appendFile: (target: Path | number, data: unknown, given?: Given): void => writeFile(target, data, { ...optionsOf(given), flag: optionsOf(given).flag ?? "a" }),
  readFile(target: Path | number, given?: Given): string | Buffer {
    const { encoding, flag } = optionsOf(given);
    const bytes = ((target === 0 || target === "/dev/stdin") && standardInput.readAll?.()) || withFile(target, flag ?? "r", readRest);
    return encoding ? bytes.toString(encoding) : bytes;
  },
};
