// `node:fs`: the synchronous, callback and promise forms of the calls in fs/. Each call blocks.

import { EventEmitter } from "node:events";
import * as constants from "unenv/node/internal/fs/constants";
import { later } from "#mode/files.ts";
import { copyCalls } from "./fs/copies.ts";
import { fileCalls, type Given, optionsOf, throwIfAborted } from "./fs/descriptors.ts";
import { systemError } from "./fs/errors.ts";
import { exists, invalidArgument, type Path } from "./fs/mounts.ts";
import { pathCalls } from "./fs/paths.ts";
import { Dirent, Stats } from "./fs/stats.ts";
import { ReadStream, WriteStream } from "./fs/streams.ts";
import { unixCalls } from "./fs/unix.ts";
import { unwatchFile, watch, watchEvents, watchFile } from "./fs/watch.ts";
import { missingMembers } from "./missing.ts";

type Call = (...args: unknown[]) => unknown;

const PROMISIFIED = Symbol.for("nodejs.util.promisify.custom");
/** These calls also return their data. */
const RESULTS: Record<string, [count: string, data: string] | undefined> = { read: ["bytesRead", "buffer"], readv: ["bytesRead", "buffers"], write: ["bytesWritten", "buffer"], writev: ["bytesWritten", "buffers"] };
/** The position of the options, for the calls that a signal can abort. */
const ABORTABLE: Record<string, number> = { readFile: 1, writeFile: 2, appendFile: 2 };
const HANDLE_METHODS = "read readv write writev readFile writeFile appendFile fstat ftruncate futimes fsync fdatasync fchmod fchown".split(" ");

const calls = {
  ...fileCalls,
  ...pathCalls,
  ...copyCalls,
  ...unixCalls,
  ...missingMembers("fs", "glob"),
} as unknown as Record<string, Call>;

/** The buffer of an asynchronous `read` is optional. */
function withBuffer(name: string, args: unknown[]): unknown[] {
  return name === "read" && !ArrayBuffer.isView(args[1]) && args.length <= 2 ? [args[0], (args[1] as { buffer?: Buffer } | undefined)?.buffer ?? Buffer.alloc(16_384), args[1]] : args;
}

/** Makes the call at once, and reports its result later. Throws for an invalid argument. */
function start(name: string, args: unknown[], succeed: Call, fail: Call): void {
  const options = args[ABORTABLE[name]] as Given | undefined;
  const report = (result: unknown): unknown => {
    try {
      if (options) throwIfAborted(options);
    } catch (error) {
      return fail(error);
    }
    return succeed(result);
  };
  try {
    if (options) throwIfAborted(options);
    later(report, calls[name](...args));
  } catch (error) {
    if (error instanceof TypeError || error instanceof RangeError) throw error;
    later(() => fail(error));
  }
}

function withCallback(name: string): Call {
  return (...given) => {
    while (given.length > 1 && given.at(-1) === undefined) given.pop();
    const done = (name === "close" && given.length === 1 ? () => {} : given.pop()) as Call;
    if (typeof done !== "function") throw invalidArgument("cb", "of type function");
    const args = withBuffer(name, given);
    start(name, args, (result) => done(null, ...(RESULTS[name] ? [result, args[1]] : result === undefined ? [] : [result])), done);
  };
}

async function writeParts(target: unknown, parts: AsyncIterable<unknown>, given: Given, flag: string): Promise<void> {
  const options = optionsOf(given);
  throwIfAborted(options);
  const fd = typeof target === "number" ? target : fileCalls.open(target as Path, options.flag ?? flag, options.mode);
  try {
    for await (const part of parts) {
      throwIfAborted(options);
      fileCalls.writeFile(fd, part, options);
    }
    throwIfAborted(options);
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
    const result = await new Promise((resolve, reject) => start(name, args, resolve, reject));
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

  readLines(options?: object): unknown {
    // It uses the standard streams when it is imported.
    const { createInterface } = require("node:readline") as typeof import("node:readline");
    return createInterface({ input: ReadStream("", { ...options, fd: this }) });
  }

  readableWebStream({ autoClose = false } = {}): ReadableStream<Uint8Array> {
    const finish = (): Promise<void> | undefined => (autoClose ? this.close() : undefined);
    const pull = async (controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> => {
      const { bytesRead, buffer } = (await withPromise("read")(this)) as { bytesRead: number; buffer: Buffer };
      if (bytesRead > 0) return controller.enqueue(new Uint8Array(buffer.subarray(0, bytesRead)));
      await finish();
      controller.close();
    };
    return new ReadableStream({ pull, cancel: finish }, { highWaterMark: 0 });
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

const promises: Record<string, unknown> = { constants: { ...constants }, watch: watchEvents, open: async (...args: unknown[]) => new FileHandle((await withPromise("open")(...args)) as number) };
const fs: Record<string, unknown> = {
  watch,
  watchFile,
  unwatchFile,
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
  exists: Object.assign((path: Path, done: Call) => later(done, exists(path)), { [PROMISIFIED]: (path: Path) => new Promise((resolve) => later(resolve, exists(path))) }),
  openAsBlob: async (path: Path, options?: BlobPropertyBag) => new Blob([fileCalls.readFile(path) as BlobPart], options),
};
for (const [name, call] of Object.entries(calls)) {
  fs[`${name}Sync`] = call;
  fs[name] = Object.assign(withCallback(name), RESULTS[name] && { [PROMISIFIED]: withPromise(name) });
  if (!RESULTS[name] && !/^(f|close$)/.test(name)) promises[name] ??= withPromise(name);
}
for (const name of ["realpath", "realpathSync"]) Object.assign(fs[name] as Call, { native: fs[name] });

export default fs;
