// `node:fs`: the synchronous, callback and promise forms of the calls in fs/. Each call blocks.

import { EventEmitter } from "node:events";
import * as constants from "unenv/node/internal/fs/constants";
import { fileCalls, type Given, optionsOf } from "./fs/descriptors.ts";
import { exists, invalidArgument, type Path, systemError } from "./fs/mounts.ts";
import { pathCalls } from "./fs/paths.ts";
import { Dirent, Stats } from "./fs/stats.ts";
import { ReadStream, WriteStream } from "./fs/streams.ts";
import { missingMembers } from "./missing.ts";

type Call = (...args: unknown[]) => unknown;

const PROMISIFIED = Symbol.for("nodejs.util.promisify.custom");
/** These calls also return their data. */
const RESULTS: Record<string, [count: string, data: string] | undefined> = { read: ["bytesRead", "buffer"], readv: ["bytesRead", "buffers"], write: ["bytesWritten", "buffer"], writev: ["bytesWritten", "buffers"] };
const HANDLE_METHODS = "read readv write writev readFile writeFile appendFile fstat ftruncate futimes fsync fdatasync fchmod fchown".split(" ");

const calls = {
  ...fileCalls,
  ...pathCalls,
  ...missingMembers("fs", "chmod fchmod chown fchown lchown", "WASI has no permissions or owners"),
  ...missingMembers("fs", "glob lutimes statfs"),
} as unknown as Record<string, Call>;

/** The buffer of an asynchronous `read` is optional. */
function withBuffer(name: string, args: unknown[]): unknown[] {
  return name === "read" && !ArrayBuffer.isView(args[1]) && args.length <= 2 ? [args[0], (args[1] as { buffer?: Buffer } | undefined)?.buffer ?? Buffer.alloc(16_384), args[1]] : args;
}

function withCallback(name: string): Call {
  return (...given) => {
    const done = (name === "close" && given.length === 1 ? () => {} : given.pop()) as Call;
    if (typeof done !== "function") throw invalidArgument("cb", "of type function");
    const args = withBuffer(name, given);
    try {
      const result = calls[name](...args);
      process.nextTick(done, null, ...(RESULTS[name] ? [result, args[1]] : result === undefined ? [] : [result]));
    } catch (error) {
      if (error instanceof TypeError || error instanceof RangeError) throw error;
      process.nextTick(done, error);
    }
  };
}

async function writeParts(target: unknown, parts: AsyncIterable<unknown>, given: Given, flag: string): Promise<void> {
  const fd = typeof target === "number" ? target : fileCalls.open(target as Path, optionsOf(given).flag ?? flag);
  try {
    for await (const part of parts) fileCalls.writeFile(fd, part, given);
  } finally {
    if (fd !== target) fileCalls.close(fd);
  }
}

function withPromise(name: string): Call {
  return async (first, ...rest) => {
    if (first instanceof FileHandle && first.fd < 0) throw systemError("bad-descriptor", name);
    const args = withBuffer(name, [first instanceof FileHandle ? first.fd : first, ...rest]);
    const [fields, data] = [RESULTS[name], args[1]];
    const hasParts = /^(write|append)File$/.test(name) && data instanceof Object && !ArrayBuffer.isView(data) && (Symbol.asyncIterator in data || Symbol.iterator in data);
    if (hasParts) return writeParts(args[0], data as AsyncIterable<unknown>, args[2] as Given, name[0]);
    const result = calls[name](...args);
    return fields ? { [fields[0]]: result, [fields[1]]: data } : result;
  };
}

class FileHandle extends EventEmitter {
  fd: number;

  constructor(fd: number) {
    super();
    this.fd = fd;
    for (const name of HANDLE_METHODS) Object.defineProperty(this, name.replace(/^f/, ""), { value: withPromise(name).bind(undefined, this), writable: true });
  }

  createReadStream(options?: object): unknown {
    return ReadStream("", { ...options, fd: this });
  }

  createWriteStream(options?: object): unknown {
    return WriteStream("", { ...options, fd: this });
  }

  async close(): Promise<void> {
    if (this.fd < 0) return;
    fileCalls.close(this.fd);
    this.fd = -1;
    this.emit("close");
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

const watching = missingMembers("fs", "watch watchFile unwatchFile", "WASI does not report changes");
const promises: Record<string, unknown> = { constants: { ...constants }, watch: watching.watch, open: async (path: Path, flags?: string) => new FileHandle(fileCalls.open(path, flags)) };
const fs: Record<string, unknown> = {
  ...watching,
  ...Object.fromEntries(Object.entries(constants).filter(([name]) => name.endsWith("_OK"))),
  constants: promises.constants,
  promises,
  Dirent,
  Stats,
  ReadStream,
  WriteStream,
  createReadStream: ReadStream.bind(undefined),
  createWriteStream: WriteStream.bind(undefined),
  existsSync: exists,
  exists: Object.assign((path: Path, done: Call) => process.nextTick(done, exists(path)), { [PROMISIFIED]: async (path: Path) => exists(path) }),
  openAsBlob: async (path: Path, options?: BlobPropertyBag) => new Blob([fileCalls.readFile(path) as BlobPart], options),
};
for (const [name, call] of Object.entries(calls)) {
  fs[`${name}Sync`] = call;
  fs[name] = Object.assign(withCallback(name), RESULTS[name] && { [PROMISIFIED]: withPromise(name) });
  if (!RESULTS[name] && !/^(f|close$)/.test(name)) promises[name] ??= withPromise(name);
}
for (const name of ["realpath", "realpathSync"]) Object.assign(fs[name] as Call, { native: fs[name] });

export default fs;
