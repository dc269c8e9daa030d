// The synchronous calls of `node:fs` that open, read and write files.

import { type Descriptor, filesystemErrorCode } from "wasi:filesystem/types@0.2.12";
import { unix } from "#mode/files.ts";
import { atEnd } from "#mode/loop.ts";
import { AbortError, invalidArgType } from "#std/errors/core.js";
import { validateAbortSignal, validateBoolean, validateInteger } from "#std/internal/validation.js";
import { reasonOf, systemError } from "./errors.ts";
import { modeOf, setCreationMode } from "./modes.ts";
import { at, DEVICES, invalidArgument, NULL_FD, type Path } from "./mounts.ts";
import { DEVICE, type Stats, statusOf, type Time, toStats, toTimestamp } from "./stats.ts";

export type Options = { encoding?: BufferEncoding | null; flag?: string | number; signal?: AbortSignal; [name: string]: unknown };
export type Given = Options | BufferEncoding | null;
type Position = number | bigint | null;
type Range = { offset?: number; length?: number; position?: Position };
type OpenFile = { file?: Descriptor; reopen: () => Descriptor; flags: number; position: number };

const [O_WRONLY, O_RDWR, O_CREAT, O_EXCL, O_TRUNC, O_APPEND, O_DSYNC, O_DIRECTORY, O_NOFOLLOW] = [1, 2, 64, 128, 512, 1024, 4096, 65_536, 131_072];
const LETTERS: Record<string, number> = { r: 0, w: O_WRONLY | O_CREAT | O_TRUNC, a: O_WRONLY | O_CREAT | O_APPEND, x: O_EXCL, s: O_DSYNC, "+": O_RDWR };
const PART_BYTES = 1 << 20;
/** The node limits a process, and would trap a handler. */
const FILES_MAX = unix ? Infinity : 1024;

const files = new Map<number, OpenFile>();
let lastNumber = NULL_FD;

/** Only a process has one. */
export const standardInput: { readAll?: () => Buffer } = {};

export function optionsOf(given?: Given): Options {
  const options: Options = typeof given === "string" ? { encoding: given } : typeof given === "function" ? {} : (given ?? {});
  if (typeof options !== "object") throw invalidArgument("options", "of type string or object");
  if (options.encoding && String(options.encoding) !== "buffer" && !Buffer.isEncoding(options.encoding)) throw invalidArgument("encoding", "a known encoding", "ERR_INVALID_ARG_VALUE");
  if (options.signal !== undefined) validateAbortSignal(options.signal, "options.signal");
  validateBoolean(options.flush ?? false, "options.flush");
  return options;
}

export function throwIfAborted(given?: Given): void {
  const { signal } = optionsOf(given);
  if (signal?.aborted) throw new AbortError(undefined, { cause: signal.reason });
}

function bytesOf(data: unknown): Uint8Array {
  if (!ArrayBuffer.isView(data)) throw invalidArgType("buffer", ["Buffer", "TypedArray", "DataView"], data);
  return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
}

/** The part of the data, and the position unless that is the file's own. */
function select(data: unknown, args: unknown[], isRead = false): [Uint8Array, number | undefined] {
  const { offset, length, position } = (args[0] && typeof args[0] === "object" ? args[0] : { offset: args[0], length: args[1], position: args[2] }) as Range;
  const [bytes, start] = [bytesOf(data), offset ?? 0];
  validateInteger(start, "offset", 0, bytes.length);
  validateInteger(length ?? 0, "length", 0, bytes.length - start);
  const place = typeof position === "bigint" ? Number(position) : (position ?? -1);
  if (isRead) validateInteger(place, "position", -1);
  return [bytes.subarray(start, start + (length ?? bytes.length)), Number.isSafeInteger(place) && place >= 0 ? place : undefined];
}

/** A handler's request must leave no handle behind, so a later request opens the file again. */
function attach(state: OpenFile, file: Descriptor): Descriptor {
  atEnd(() => void (state.file?.[Symbol.dispose](), (state.file = undefined)));
  return (state.file = file);
}

export function use<T>(fd: number, syscall: string, operation: (file: Descriptor, state: OpenFile) => T): T {
  validateInteger(fd, "fd", 0, 2 ** 31 - 1);
  const state = files.get(fd);
  if (!state) throw systemError("bad-descriptor", syscall);
  try {
    return operation(state.file ?? attach(state, state.reopen()), state);
  } catch (error) {
    const reason = reasonOf(error);
    throw reason ? systemError(syscall === "read" && state.file?.getType() === "directory" ? "is-directory" : reason, syscall) : error;
  }
}

export function open(path: Path, given?: string | number | null, givenMode?: unknown): number {
  const [device, mode] = [DEVICES.get(path), modeOf(givenMode ?? 0o666)];
  if (device) return device;
  if (typeof given !== "number" && !/^(rs?|sr|wx?|xw|a[xs]?|[xs]a)\+?$/.test(given ?? "r")) throw invalidArgument("flags", "valid", "ERR_INVALID_ARG_VALUE");
  if (files.size >= FILES_MAX) throw systemError("insufficient-memory", "open");
  const flags = typeof given === "number" ? given : [...(given ?? "r")].reduce((sum, letter) => sum | LETTERS[letter], 0);
  const has = (bits: number): boolean => (flags & bits) !== 0;
  const access = { read: has(O_RDWR) || !has(O_WRONLY), write: has(O_WRONLY | O_RDWR) };
  const reopen = (how = {}): Descriptor => at(path, "open", (mount, relative) => {
    if (has(O_CREAT)) setCreationMode(mode);
    return mount.openAt({ symlinkFollow: !has(O_NOFOLLOW) }, relative, how, access);
  });
  const state = { reopen, flags, position: 0 };
  attach(state, reopen({ create: has(O_CREAT), exclusive: has(O_EXCL), truncate: has(O_TRUNC), directory: has(O_DIRECTORY) }));
  do lastNumber = lastNumber < 2 ** 30 ? lastNumber + 1 : NULL_FD + 1;
  while (files.has(lastNumber));
  files.set(lastNumber, state);
  return lastNumber;
}

function isDevice(fd: number): boolean {
  return fd === 1 || fd === 2 || fd === NULL_FD;
}

export function close(fd: number): void {
  if (isDevice(fd)) return;
  validateInteger(fd, "fd", 0, 2 ** 31 - 1);
  const state = files.get(fd);
  if (!state) throw systemError("bad-descriptor", "close");
  files.delete(fd);
  state.file?.[Symbol.dispose]();
  state.file = undefined;
}

export function withFile<T>(target: Path | number, flags: string | number, operation: (fd: number) => T, mode?: unknown): T {
  const fd = typeof target === "number" ? target : open(target, flags, mode);
  try {
    return operation(fd);
  } finally {
    if (fd !== target) close(fd);
  }
}

export function read(fd: number, data: unknown, ...range: unknown[]): number {
  const [target, position] = select(data, range, true);
  if (fd === NULL_FD) return 0;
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

/** Only a stream finds the end and writes in one step, so that other sandboxes' lines are not overwritten. */
function append(file: Descriptor, bytes: Uint8Array): void {
  const stream = file.appendViaStream();
  try {
    for (let count = 0; count < bytes.length; stream.blockingFlush()) stream.write(bytes.subarray(count, (count += Number(stream.checkWrite()))));
  } catch (error) {
    const cause = (error as { payload?: { val?: Parameters<typeof filesystemErrorCode>[0] } }).payload?.val;
    const reason = cause && filesystemErrorCode(cause);
    cause?.[Symbol.dispose]();
    throw systemError(reason ?? "io", "write");
  } finally {
    stream[Symbol.dispose]();
  }
}

export function write(fd: number, data: unknown, ...range: unknown[]): number {
  const [bytes, position] = typeof data === "string" ? select(Buffer.from(data, range[1] as BufferEncoding), [0, null, range[0]]) : select(data, range);
  if (fd === NULL_FD) return bytes.length;
  if (isDevice(fd)) return (fd === 1 ? process.stdout : process.stderr).write(bytes), bytes.length;
  return use(fd, "write", (file, state) => {
    if (!(state.flags & (O_WRONLY | O_RDWR))) throw systemError("bad-descriptor", "write");
    if (state.flags & O_APPEND) {
      append(file, bytes);
      if (position === undefined && bytes.length > 0 && state.flags & O_RDWR) state.position = Number(file.stat().size);
    } else {
      const start = position ?? state.position;
      for (let count = 0; count < bytes.length; ) count += Number(file.write(bytes.subarray(count, count + PART_BYTES), BigInt(start + count)));
      if (position === undefined) state.position = start + bytes.length;
    }
    if (state.flags & O_DSYNC) file.sync();
    return bytes.length;
  });
}

function readRest(fd: number): Buffer {
  const size = fd === NULL_FD ? 0 : use(fd, "read", (file, { flags, position }) => {
    if (flags & O_WRONLY && !(flags & O_RDWR)) throw systemError("bad-descriptor", "read");
    const status = file.stat();
    if (status.type === "directory") throw systemError("is-directory", "read");
    return Math.max(Number(status.size) - position, 0);
  });
  const bytes = Buffer.alloc(size);
  return bytes.subarray(0, read(fd, bytes));
}

function fsync(fd: number): void {
  if (!isDevice(fd)) use(fd, "fsync", (file) => file.sync());
}

function writeFile(target: Path | number, data: unknown, given?: Given): void {
  const { encoding, flag, flush, mode } = optionsOf(given);
  const bytes = typeof data === "string" ? Buffer.from(data, encoding ?? "utf8") : bytesOf(data);
  withFile(target, flag ?? "w", (fd) => (write(fd, bytes), flush && fsync(fd)), mode);
}

function partsOf(parts: unknown): Uint8Array[] {
  if (!Array.isArray(parts)) throw invalidArgType("buffers", "ArrayBufferView[]", parts);
  return parts.map(bytesOf);
}

function ftruncate(fd: number, length = 0): void {
  validateInteger(length, "len");
  use(fd, "ftruncate", (file, { flags }) => {
    if (!(flags & (O_WRONLY | O_RDWR))) throw systemError("invalid", "ftruncate");
    file.setSize(BigInt(Math.max(length, 0)));
  });
}

export const fileCalls = {
  open,
  close,
  read,
  write,
  readv: (fd: number, parts: unknown, position?: Position): number => partsOf(parts).reduce((sum, part) => sum + read(fd, part, 0, null, typeof position === "number" && position >= 0 ? position + sum : null), 0),
  writev: (fd: number, parts: unknown, position?: Position): number => write(fd, Buffer.concat(partsOf(parts)), 0, null, position),
  fsync,
  fdatasync: fsync,
  fstat: (fd: number, options?: Options): Stats => toStats(isDevice(fd) ? DEVICE : use(fd, "fstat", (file) => statusOf(file)), options?.bigint),
  ftruncate,
  futimes: (fd: number, atime: Time, mtime: Time): void => use(fd, "futime", (file) => file.setTimes(toTimestamp(atime), toTimestamp(mtime))),
  truncate: (path: Path, length?: number): void => withFile(path, "r+", (fd) => ftruncate(fd, length)),
  writeFile,
  appendFile: (target: Path | number, data: unknown, given?: Given): void => writeFile(target, data, { ...optionsOf(given), flag: optionsOf(given).flag ?? "a" }),
  readFile(target: Path | number, given?: Given): string | Buffer {
    const { encoding, flag } = optionsOf(given);
    const bytes = ((target === 0 || target === "/dev/stdin") && standardInput.readAll?.()) || withFile(target, flag ?? "r", readRest);
    return encoding ? bytes.toString(encoding) : bytes;
  },
};
