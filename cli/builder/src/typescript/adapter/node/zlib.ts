// The gzip and deflate formats of `node:zlib`, on pako's port of zlib. It has no Brotli functions, so that middleware chooses gzip.

import { finished, Transform } from "node:stream";
import type { ZlibOptions } from "node:zlib";
import * as pako from "pako";
import upstream from "unenv/node/zlib";
import { missing } from "./missing.ts";

type Done = (error?: Error | null) => void;
type Flush = Parameters<typeof pako.zlibDeflate>[1];

const { codes } = upstream as unknown as { codes: Record<number, string> };
/** Whether each compresses, and how zlib's `windowBits` selects its format. */
const FORMATS: Record<string, [boolean, (bits: number) => number]> = {
  Gzip: [true, (bits) => bits + 16],
  Gunzip: [false, (bits) => bits + 16],
  Deflate: [true, (bits) => bits],
  Inflate: [false, (bits) => bits],
  DeflateRaw: [true, (bits) => -Math.max(bits, 9)],
  InflateRaw: [false, (bits) => -bits],
  Unzip: [false, (bits) => bits + 32],
};
const [DEFLATED, GZIP_MAGIC] = [8, 0x1f];

function bytesOf(data: unknown): Uint8Array {
  if (ArrayBuffer.isView(data)) return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
  if (typeof data === "string" || data instanceof ArrayBuffer) return Buffer.from(data as string);
  throw Object.assign(new TypeError('The "buffer" argument must be of type string or an instance of Buffer, TypedArray, DataView, or ArrayBuffer'), { code: "ERR_INVALID_ARG_TYPE" });
}

class Codec {
  readonly #stream = new pako.ZStream();
  readonly #compresses: boolean;
  readonly #dictionary: Uint8Array | undefined;
  readonly #partBytes: number;
  #isGzip: boolean | undefined;
  #hasEnded = false;

  constructor(name: string, { level = -1, windowBits, memLevel = 8, strategy = 0, chunkSize = 16_384, dictionary }: ZlibOptions) {
    const [stream, bits] = [this.#stream, FORMATS[name][1](windowBits || 15)];
    this.#compresses = FORMATS[name][0];
    this.#dictionary = dictionary && bytesOf(dictionary);
    this.#partBytes = chunkSize;
    const status = this.#compresses ? pako.zlibDeflateInit2(stream, level, DEFLATED, bits, memLevel, strategy as never) : pako.zlibInflateInit2(stream, bits);
    if (status !== pako.Z_OK || !(chunkSize >= 64)) throw Object.assign(new RangeError(`an option of zlib.${name} is out of range`), { code: "ERR_OUT_OF_RANGE" });
    if (this.#dictionary && (this.#compresses || bits < 0)) (this.#compresses ? pako.zlibDeflateSetDictionary : pako.zlibInflateSetDictionary)(stream, this.#dictionary);
  }

  reset(): void {
    (this.#compresses ? pako.zlibDeflateReset : pako.zlibInflateReset)(this.#stream);
    this.#hasEnded = false;
  }

  /** Works only as far as its output is read, which bounds what a small input can expand to. */
  *convert(input: Uint8Array, flush: number): Generator<Buffer> {
    const stream = Object.assign(this.#stream, { input, next_in: 0, avail_in: input.length });
    if (input.length > 0) this.#isGzip ??= !this.#compresses && input[0] === GZIP_MAGIC;
    do {
      // A gzip file can have several members, and padding.
      if (this.#hasEnded && this.#isGzip && input[stream.next_in]) this.reset();
      if (this.#hasEnded) return;
      Object.assign(stream, { output: new Uint8Array(this.#partBytes), next_out: 0, avail_out: this.#partBytes });
      let errno: number = (this.#compresses ? pako.zlibDeflate : pako.zlibInflate)(stream, flush as Flush);
      if (errno === pako.Z_NEED_DICT && this.#dictionary && pako.zlibInflateSetDictionary(stream, this.#dictionary) === pako.Z_OK) errno = pako.Z_OK;
      this.#hasEnded = errno === pako.Z_STREAM_END;
      if (errno === pako.Z_BUF_ERROR ? flush === pako.Z_FINISH && stream.avail_out > 0 : errno !== pako.Z_OK && !this.#hasEnded) {
        const message = errno === pako.Z_NEED_DICT ? `${this.#dictionary ? "Bad" : "Missing"} dictionary` : stream.msg || "unexpected end of file";
        throw Object.assign(new Error(message), { errno, code: codes[errno] });
      }
      if (stream.next_out > 0) yield Buffer.from(stream.output.buffer, 0, stream.next_out);
    } while (stream.avail_in > 0 || stream.avail_out === 0);
  }
}

/** The empty chunks that stand for a flush, with its kind. */
const flushes = new WeakMap<Uint8Array, number>();

class Zlib extends Transform {
  bytesWritten = 0;
  readonly params = missing("zlib's params");
  readonly #codec: Codec;
  readonly #options: ZlibOptions;
  #resume: (() => void) | undefined;

  constructor(name: string, options: ZlibOptions) {
    super({ ...options, flush: undefined });
    this.#codec = new Codec(name, options);
    this.#options = options;
  }

  #send(parts: Generator<Buffer>, done: Done): void {
    for (let size = 0; !this.destroyed; ) {
      let next;
      try {
        next = parts.next();
      } catch (error) {
        return done(error as Error);
      }
      if (next.done) break;
      size += next.value.length;
      if (!this.push(next.value) && size >= this.readableHighWaterMark) return void (this.#resume = () => this.#send(parts, done));
    }
    done();
  }

  override _read(size: number): void {
    const resume = this.#resume;
    this.#resume = undefined;
    resume?.();
    super._read(size);
  }

  override _transform(chunk: Buffer, _: string, done: Done): void {
    this.bytesWritten += chunk.length;
    this.#send(this.#codec.convert(chunk, flushes.get(chunk) ?? this.#options.flush ?? pako.Z_NO_FLUSH), done);
  }

  override _flush(done: Done): void {
    this.#send(this.#codec.convert(new Uint8Array(), this.#options.finishFlush ?? pako.Z_FINISH), done);
  }

  flush(kind?: number | Done, done = typeof kind === "function" ? kind : undefined): void {
    const marker = Buffer.alloc(0);
    flushes.set(marker, typeof kind === "number" ? kind : pako.Z_FULL_FLUSH);
    if (!this.writableEnded) this.write(marker, done);
    else if (done) finished(this, { readable: false }, done);
  }

  reset(): void {
    this.#codec.reset();
  }

  close(done?: () => void): void {
    if (done) finished(this, () => done());
    this.destroy();
  }
}

function convert(name: string, data: unknown, options?: ZlibOptions): Buffer {
  const chunks = [];
  let room = options?.maxOutputLength ?? Infinity;
  if (options?.info) missing("zlib's option info")();
  for (const chunk of new Codec(name, options ?? {}).convert(bytesOf(data), options?.finishFlush ?? pako.Z_FINISH)) {
    if ((room -= chunk.length) < 0) throw Object.assign(new RangeError(`Cannot create a Buffer larger than ${options?.maxOutputLength} bytes`), { code: "ERR_BUFFER_TOO_LARGE" });
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

const zlib: Record<string, unknown> = Object.fromEntries(Object.entries(upstream).filter(([name]) => !/brotli|zstd|crc32/i.test(name)));
for (const name of Object.keys(FORMATS)) {
  const call = name[0].toLowerCase() + name.slice(1);
  const Kind = function (options?: ZlibOptions): Zlib {
    return Reflect.construct(Zlib, [name, options ?? {}], new.target ?? Kind) as Zlib;
  };
  Object.setPrototypeOf(Kind.prototype, Zlib.prototype);
  zlib[name] = zlib[`create${name}`] = Kind;
  zlib[`${call}Sync`] = convert.bind(undefined, name);
  zlib[call] = (data: unknown, ...rest: unknown[]): void => {
    const done = rest.pop() as () => void;
    try {
      process.nextTick(done, null, convert(name, data, rest[0] as ZlibOptions));
    } catch (error) {
      process.nextTick(done, error);
    }
  };
}

export default zlib;
