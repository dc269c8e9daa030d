// `CompressionStream`, `DecompressionStream` and the decoders of `fetch`. Those of the engine lack Brotli.

import { binary, fail } from "../crypto/arguments.ts";
import { constants } from "./constants.ts";
import { Converter } from "./converter.ts";
import { EMPTY, type Format, FORMATS, type Options, settingsOf } from "./formats.ts";

type Pair = { readable: ReadableStream<Uint8Array>; writable: WritableStream<BufferSource> };

const BY_NAME = new Map<string, Format[]>([
  ["deflate", [FORMATS.Deflate, FORMATS.Inflate]],
  ["deflate-raw", [FORMATS.DeflateRaw, FORMATS.InflateRaw]],
  ["gzip", [FORMATS.Gzip, FORMATS.Gunzip]],
  ["brotli", [FORMATS.BrotliCompress, FORMATS.BrotliDecompress]],
]);
const BY_CODING = new Map<string, Format>([
  ["br", FORMATS.BrotliDecompress],
  ["deflate", FORMATS.Inflate],
  ["gzip", FORMATS.Gunzip],
  ["x-gzip", FORMATS.Gunzip],
  ["zstd", FORMATS.ZstdDecompress],
]);
const FINISH_FLUSHES = { zlib: constants.Z_SYNC_FLUSH, brotli: constants.BROTLI_OPERATION_FLUSH, zstd: constants.ZSTD_e_end };
/** The output that may wait for its reader. */
const QUEUE_BYTES = 65_536;

/** The standard asks for this type. */
function asTypeError(error: unknown): unknown {
  return error instanceof TypeError ? error : Object.assign(new TypeError((error as Error).message, { cause: error }), { code: (error as { code?: string }).code });
}

/** A `TransformStream` would queue all that one chunk expands to. */
function createPair(format: Format, options: Options): Pair {
  const converter = new Converter(settingsOf(format, options));
  let output!: ReadableStreamDefaultController<Uint8Array>;
  let input!: WritableStreamDefaultController;
  let resume: (() => void) | undefined;
  let failure: { reason: unknown } | undefined;

  const stop = (reason: unknown): void => {
    failure ??= { reason };
    converter.close();
    output.error(reason);
    input.error(reason);
    resume?.();
  };
  const write = async (chunk: unknown, flush: number): Promise<void> => {
    try {
      for (let [rest, isDone]: [Uint8Array, boolean] = [binary("chunk", chunk), false]; !isDone && !failure; ) {
        const step = converter.step(rest, flush);
        if (step.output.length > 0) output.enqueue(new Uint8Array(step.output.buffer, step.output.byteOffset, step.output.length));
        ({ rest, isDone } = step);
        if (output.desiredSize! < 0) await new Promise<void>((done) => (resume = done));
      }
    } catch (error) {
      stop(asTypeError(error));
    }
    if (failure) throw failure.reason;
  };

  return {
    readable: new ReadableStream<Uint8Array>({ start: (given) => void (output = given), pull: () => resume?.(), cancel: stop }, { highWaterMark: QUEUE_BYTES, size: ({ length }) => length }),
    writable: new WritableStream({
      start: (given) => void (input = given),
      write: (chunk) => write(chunk, 0),
      async close() {
        await write(EMPTY, converter.settings.finishFlush);
        converter.close();
        output.close();
      },
      abort: stop,
    }),
  };
}

/** The constructor of a content coding's decoder. As in Node.js, that accepts an empty body and one without its last block. */
export function decoderOf(coding: string): (() => Pair) | undefined {
  const format = BY_CODING.get(coding);
  return format && (() => createPair(format, { finishFlush: FINISH_FLUSHES[format.library] }));
}

class Conversion {
  readonly #pair: Pair;

  constructor(name: unknown, compresses: boolean) {
    const format = BY_NAME.get(`${name}`)?.find((one) => one.compresses === compresses) ?? fail("ERR_INVALID_ARG_VALUE", `'${name}' is not a valid enum value of type CompressionFormat`, TypeError);
    this.#pair = createPair(format, { rejectGarbageAfterEnd: true });
  }

  get readable(): Pair["readable"] {
    return this.#pair.readable;
  }

  get writable(): Pair["writable"] {
    return this.#pair.writable;
  }

  get [Symbol.toStringTag](): string {
    return this.constructor.name;
  }
}

export class CompressionStream extends Conversion {
  constructor(format: unknown) {
    super(format, true);
  }
}

export class DecompressionStream extends Conversion {
  constructor(format: unknown) {
    super(format, false);
  }
}
