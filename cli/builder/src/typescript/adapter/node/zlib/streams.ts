// The stream classes of `node:zlib`. They are functions, because packages extend them with `Inflate.call(this)`.
// tar and pngjs convert synchronously through `_handle`, `_processChunk` and the fields beside them.

import { finished, Transform, type TransformCallback } from "node:stream";
import { binary, fail } from "../crypto/arguments.ts";
import { constants } from "./constants.ts";
import { Converter } from "./converter.ts";
import { EMPTY, FLUSHES, type Format, levelOf, numberIn, type Options, type Settings, settingsOf, strategyOf } from "./formats.ts";

type Done = (error?: Error | null) => void;

export interface ZlibStream extends Transform {
  [SETTINGS]: Settings;
  /** Continues a write once its output has been read. */
  [RESUME]?: () => void;
  bytesWritten: number;
  _handle: Handle | null;
  _level?: number;
  _strategy?: number;
  _processChunk(chunk: Uint8Array, flush: number, done?: Done): Buffer | undefined;
  flush(kind?: number | Done, done?: Done): void;
  close(done?: Done): void;
}

const SETTINGS = Symbol("settings");
const RESUME = Symbol("resume");
/** For each kind of flush, the empty chunk that stands for it among the writes. */
const MARKERS: Buffer[] = Array.from({ length: FLUSHES.zlib.max + 1 }, () => Buffer.alloc(0));

class Handle extends Converter {
  /** After `writeSync`, the room that is left and the input that is left. */
  readonly state = new Uint32Array(2);
  isWriting = false;

  writeSync(flush: number, input: Uint8Array, inputStart: number, inputLength: number, output: Uint8Array, outputStart: number, room: number): void {
    let rest: Uint8Array = input.subarray(inputStart, inputStart + inputLength);
    for (let isDone = false; !isDone && room > 0; ) {
      const step = this.step(rest, flush, room);
      output.set(step.output, outputStart);
      outputStart += step.output.length;
      room -= step.output.length;
      ({ rest, isDone } = step);
    }
    this.state.set([room, rest.length]);
  }

  override reset(): void {
    if (this.isWriting) throw new Error("Cannot reset zlib stream while a write is in progress");
    super.reset();
  }
}

const handleOf = (stream: ZlibStream): Handle => stream._handle ?? fail("ERR_INTERNAL_ASSERTION", "zlib binding closed");

function release(stream: ZlibStream): void {
  stream._handle?.close();
  stream._handle = null;
}

/** Each step has its own turn of the event loop, so that other requests run in between. */
function write(stream: ZlibStream, input: Uint8Array, flush: number, done: Done): void {
  const handle = stream._handle;
  if (!handle) return process.nextTick(done);
  handle.isWriting = true;
  setImmediate(() => {
    handle.isWriting = false;
    if (stream.destroyed) return done();
    let step;
    try {
      step = handle.step(input, flush, handle.settings.chunkSize);
    } catch (error) {
      return void stream.destroy(error as Error);
    }
    const { output, rest, isDone } = step;
    stream.bytesWritten = handle.bytesRead;
    const hasRoom = output.length === 0 || stream.push(output);
    if (stream.destroyed || isDone) {
      if (!stream.destroyed && rest.length > 0) stream.push(null);
      done();
    } else if (hasRoom) write(stream, rest, flush, done);
    else stream[RESUME] = () => write(stream, rest, flush, done);
  });
}

const methods: ThisType<ZlibStream> & object = {
  _transform(chunk: Buffer, _: string, done: TransformCallback): void {
    const { flush, finishFlush, library } = this[SETTINGS];
    const marked = MARKERS.indexOf(chunk);
    // Finishing with the last chunk tells the compressor the size of a whole message.
    const isLast = this.writableEnded && this.writableLength === chunk.length && finishFlush === FLUSHES[library].finish;
    write(this, chunk, isLast ? finishFlush : marked < 0 ? flush : marked, done);
  },

  /** Replaces that of `Transform`, so that "finish" does not wait for a reader. `_flush` then runs on "prefinish". */
  _final(done: Done): void {
    done();
  },

  _flush(done: TransformCallback): void {
    write(this, EMPTY, this[SETTINGS].finishFlush, done);
  },

  _read(size: number): void {
    const resume = this[RESUME];
    this[RESUME] = undefined;
    resume?.();
    Transform.prototype._read.call(this, size);
  },

  _destroy(error: Error | null, done: Done): void {
    release(this);
    done(error);
  },

  _processChunk(chunk: Uint8Array, flush: number, done?: Done): Buffer | undefined {
    if (typeof done === "function") return void write(this, binary("chunk", chunk), flush, done);
    const handle = handleOf(this);
    try {
      return handle.convert(binary("chunk", chunk), flush);
    } finally {
      this.bytesWritten = handle.bytesRead;
      release(this);
    }
  },

  get _closed(): boolean {
    return !this._handle;
  },

  /** Only packages use it. */
  get _outBuffer(): Buffer {
    return Buffer.alloc(this[SETTINGS].chunkSize);
  },

  flush(kind?: number | Done, done?: Done): void {
    if (typeof kind === "function") [kind, done] = [undefined, kind];
    const { full, max } = FLUSHES[this[SETTINGS].library];
    const marker = MARKERS[numberIn("kind", kind, 0, max, full)];
    if (!this.writableEnded) this.write(marker, done);
    else if (done && this.writableFinished) process.nextTick(done);
    else if (done) this.once("end", done);
  },

  params(givenLevel: unknown, givenStrategy: unknown, done?: Done): void {
    const [level, strategy] = [levelOf("level", givenLevel, this._level ?? 0), strategyOf("strategy", givenStrategy, this._strategy ?? 0)];
    if (!this[SETTINGS].zlib || (level === this._level && strategy === this._strategy)) return done && process.nextTick(done);
    this.flush(constants.Z_SYNC_FLUSH, () => {
      if (this.destroyed) return;
      handleOf(this).setLevel(level, strategy);
      [this._level, this._strategy] = [level, strategy];
      done?.();
    });
  },

  reset(): void {
    handleOf(this).reset();
  },

  close(done?: Done): void {
    if (done) finished(this, done);
    this.destroy();
  },
};

const BASE = Object.create(Transform.prototype, Object.getOwnPropertyDescriptors(methods)) as object;

export function streamClass(name: string, format: Format): new (options?: Options) => ZlibStream {
  function Kind(this: unknown, given?: Options): ZlibStream {
    const stream = (this instanceof Kind ? this : Object.create(Kind.prototype)) as ZlibStream;
    const options = given ?? {};
    const settings = settingsOf(format, options);
    Transform.call(stream, { ...options, flush: undefined, encoding: undefined, objectMode: false, writableObjectMode: false });
    const handle = new Handle(settings);
    const { chunkSize, finishFlush, maxOutputLength, zlib } = settings;
    return Object.assign(stream, {
      [SETTINGS]: settings,
      bytesWritten: 0,
      _handle: handle,
      _writeState: handle.state,
      _outOffset: 0,
      _chunkSize: chunkSize,
      _finishFlushFlag: finishFlush,
      _maxOutputLength: maxOutputLength,
      _level: zlib?.level,
      _strategy: zlib?.strategy,
    });
  }
  Object.setPrototypeOf(Kind.prototype, BASE);
  Object.defineProperty(Kind, "name", { value: name });
  return Object.setPrototypeOf(Kind, Transform) as never;
}
