// The streams of `node:fs`. Their constructors are functions, because graceful-fs calls them on its own objects.

import { finished, Readable, Writable } from "node:stream";
import { later } from "#mode/files.ts";
import { notSupported } from "../missing.ts";
import { close, fileCalls, type Given, open, optionsOf, read, write } from "./descriptors.ts";
import { invalidArgument, type Path, textOf } from "./mounts.ts";

type Done = (error?: Error | null) => void;
type Handle = NodeJS.EventEmitter & { fd: number; close(): Promise<void> };
type State = { path?: string; fd: number | null; flags: string; mode: unknown; pos?: number; _handle?: Handle; _flushes: boolean };
type Input = Readable & State & { end: number; bytesRead: number };
type Output = Writable & State & { bytesWritten: number };

function attempt(action: () => unknown, done: Done): void {
  try {
    action();
  } catch (error) {
    return done(error as Error);
  }
  done();
}

function initialize(stream: object, Base: typeof Readable | typeof Writable, path: Path, given: Given | undefined, defaultFlags: string): void {
  const { fd = null, flags = defaultFlags, mode = 0o666, start, end, autoClose = true, flush, encoding, highWaterMark = 65_536, emitClose, signal } = optionsOf(given);
  for (const [name, value] of Object.entries({ start, end })) if (value !== undefined && typeof value !== "number") throw invalidArgument(name, "of type number");
  if (!(Number(start ?? 0) >= 0 && Number(start ?? 0) <= Number(end ?? Infinity))) throw Object.assign(new RangeError('The value of "start" is out of range'), { code: "ERR_OUT_OF_RANGE" });
  if (optionsOf(given).fs) throw notSupported("the option fs of a file stream");
  const handle = typeof fd === "object" ? (fd as Handle | null) : null;
  Object.assign(stream, { path: fd === null ? textOf(path) : undefined, fd: handle?.fd ?? fd, flags, mode, start, pos: start, autoClose, _handle: handle, _flushes: Boolean(flush) });
  Reflect.apply(Base, stream, [{ encoding, defaultEncoding: encoding, highWaterMark, emitClose, signal, autoDestroy: autoClose }]);
  if (!handle) return;
  const release = (): unknown => (stream as { close(): void }).close();
  handle.once("close", release);
  (stream as Input).once("close", () => handle.off("close", release));
}

export function ReadStream(this: unknown, path: Path, given?: Given): Readable {
  const stream = (this instanceof ReadStream ? this : Object.create(ReadStream.prototype as object)) as Input;
  initialize(stream, Readable, path, given, "r");
  return Object.assign(stream, { end: optionsOf(given).end ?? Infinity, bytesRead: 0 });
}

export function WriteStream(this: unknown, path: Path, given?: Given): Writable {
  const stream = (this instanceof WriteStream ? this : Object.create(WriteStream.prototype as object)) as Output;
  initialize(stream, Writable, path, given, "w");
  return Object.assign(stream, { bytesWritten: 0 });
}

const common = {
  get pending(): boolean {
    return (this as unknown as State).fd === null;
  },
  _construct(this: Input, done: Done): void {
    if (this.fd !== null) return done();
    attempt(() => (this.fd = open(this.path as string, this.flags, this.mode)), done);
    if (this.fd !== null) process.nextTick(() => (this.emit("open", this.fd), this.emit("ready")));
  },
  _destroy(this: Input, error: Error | null, done: Done): void {
    const { fd } = this;
    this.fd = null;
    attempt(() => fd !== null && (this._flushes && fileCalls.fsync(fd), this._handle ? this._handle.close() : close(fd)), (failure) => later(done, error ?? failure));
  },
};

for (const [Kind, Base] of [[ReadStream, Readable], [WriteStream, Writable]]) Object.defineProperties(Object.setPrototypeOf(Kind.prototype, Base.prototype as object), Object.getOwnPropertyDescriptors(common));

Object.assign(ReadStream.prototype as object, {
  _read(this: Input, size: number): void {
    const bytes = Buffer.alloc(Math.max(Math.min(size, this.end + 1 - (this.pos ?? this.bytesRead)), 0));
    const count = read(this.fd as number, bytes, 0, null, this.pos);
    if (this.pos !== undefined) this.pos += count;
    later(() => ((this.bytesRead += count), this.push(count === 0 ? null : count < bytes.length ? Buffer.from(bytes.subarray(0, count)) : bytes)));
  },
  close(this: Input, done?: Done): void {
    if (done) finished(this, done);
    this.destroy();
  },
});

Object.assign(WriteStream.prototype as object, {
  _write(this: Output, bytes: Buffer, _: string, done: Done): void {
    attempt(() => {
      this.bytesWritten += write(this.fd as number, bytes, 0, null, this.pos);
      if (this.pos !== undefined) this.pos += bytes.length;
    }, done);
  },
  close(this: Output, done?: Done): void {
    if (done && this.closed) return process.nextTick(done);
    if (done) this.once("close", done);
    this.once("finish", () => this.destroy()).end();
  },
});
