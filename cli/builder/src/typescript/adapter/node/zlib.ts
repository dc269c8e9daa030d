// The gzip and deflate formats of `node:zlib`. It has no Brotli functions, so that middleware chooses gzip.

import { Transform } from "node:stream";
import * as fflate from "fflate/browser";
import upstream from "unenv/node/zlib";

interface Codec {
  ondata: fflate.FlateStreamHandler;
  push(chunk: Uint8Array, isLast: boolean): void;
  flush?(isSync: boolean): void;
}

/** Small parts limit what a body can expand to before its reader can stop it. */
const INPUT_BYTES = 4096;
const CODECS: Record<string, new () => Codec> = {
  Gzip: fflate.Gzip,
  Gunzip: fflate.Gunzip,
  Deflate: fflate.Zlib,
  Inflate: fflate.Unzlib,
  DeflateRaw: fflate.Deflate,
  InflateRaw: fflate.Inflate,
  Unzip: fflate.Decompress,
};

function createStream(codec: Codec): Transform {
  const feed = (chunk: Uint8Array, isLast: boolean, done: (error?: Error) => void): void => {
    try {
      for (let at = 0; at < chunk.length && !stream.destroyed; at += INPUT_BYTES) codec.push(chunk.subarray(at, at + INPUT_BYTES), false);
      if (isLast) codec.push(chunk, true);
    } catch (error) {
      return done(error as Error);
    }
    done();
  };
  const stream: Transform = new Transform({ transform: (chunk: Buffer, _, done) => feed(chunk, false, done), flush: (done) => feed(new Uint8Array(), true, done) });
  codec.ondata = (bytes) => void (bytes.length > 0 && stream.push(Buffer.from(bytes)));
  const flush = (...args: unknown[]): void =>
    void (stream.writableEnded || stream.write(Buffer.alloc(0), () => (stream.writableEnded || codec.flush?.(true), args.find((one) => typeof one === "function")?.())));
  return Object.assign(stream, { flush, close: () => stream.destroy() });
}

function convert(codec: Codec, data: string | Uint8Array): Buffer {
  const chunks: Uint8Array[] = [];
  codec.ondata = (bytes) => void chunks.push(bytes);
  codec.push(Buffer.from(data), true);
  return Buffer.concat(chunks);
}

const zlib: Record<string, unknown> = Object.fromEntries(Object.entries(upstream).filter(([name]) => !/brotli|zstd/i.test(name)));
for (const [name, Kind] of Object.entries(CODECS)) {
  const call = name[0].toLowerCase() + name.slice(1);
  zlib[`create${name}`] = () => createStream(new Kind());
  zlib[`${call}Sync`] = (data: string | Uint8Array) => convert(new Kind(), data);
  zlib[call] = (data: string | Uint8Array, ...rest: unknown[]): void => {
    const done = rest.at(-1) as () => void;
    try {
      process.nextTick(done, null, convert(new Kind(), data));
    } catch (error) {
      process.nextTick(done, error);
    }
  };
}

export default zlib;
