// One compression or decompression in the compiled component. ../../components/components.wit describes it.

import * as component from "euston:components/compression@0.1.0";
import { charge, whenCollected } from "#mode/memory.ts";
import { guard } from "../../runtime/components.ts";
import { fail } from "../crypto/arguments.ts";
import { codes, constants } from "./constants.ts";
import { FLUSHES, type Library, type Settings } from "./formats.ts";

export interface Step {
  output: Buffer;
  /** The input that was not read. */
  rest: Uint8Array;
  /** Whether the write is complete. If input remains, it follows the end of the stream. */
  isDone: boolean;
}

const native = guard(component, "compression");
/** The most input and output of one call, because the component's memory never shrinks. */
const STEP_BYTES = 65_536;
/** About the state of a compressor. */
const CODEC_BYTES = 524_288;

const open = { count: 0, peak: 0 };

function codeOf({ library, compresses }: Settings, errno: number): string | undefined {
  const nameOf = (prefix: string): string | undefined => Object.entries(constants).find(([name, value]) => value === errno && name.startsWith(prefix))?.[0];
  const byLibrary: Record<Library, () => string | undefined> = {
    zlib: () => codes[errno],
    brotli: () => (compresses ? "ERR_BROTLI_COMPRESSION_FAILED" : nameOf("BROTLI_DECODER_ERROR")?.replace("BROTLI_DECODER", "ERR_")),
    zstd: () => nameOf("ZSTD_error"),
  };
  return byLibrary[library]();
}

function failureOf(error: unknown): component.Failure {
  const { payload } = error as { payload?: component.Failure };
  if (!payload) throw error;
  return payload;
}

function createCodec({ library, compresses, zlib, parameters, dictionary, pledgedBytes }: Settings): component.Codec {
  const { Codec } = native();
  try {
    if (zlib) return Codec.zlib(compresses, zlib, dictionary);
    return library === "brotli" ? Codec.brotli(compresses, parameters, dictionary) : Codec.zstd(compresses, parameters, dictionary, pledgedBytes);
  } catch (error) {
    fail("ERR_ZLIB_INITIALIZATION_FAILED", failureOf(error).message);
  }
}

/** Frees the codec of an abandoned stream. It must not refer to the converter. */
function disposer(codec: component.Codec): () => void {
  return () => {
    codec[Symbol.dispose]();
    open.peak = --open.count;
  };
}

export function tooLarge(bytes: number): Error {
  return Object.assign(new RangeError(`Cannot create a Buffer larger than ${bytes} bytes`), { code: "ERR_BUFFER_TOO_LARGE" });
}

export function crc32(data: Uint8Array, value: number): number {
  for (let at = 0; at < data.length; at += STEP_BYTES) value = native().crc32(data.subarray(at, at + STEP_BYTES), value);
  return value;
}

export class Converter {
  readonly settings: Settings;
  /** Of the input, also before a `reset`. */
  bytesRead = 0;
  #codec: component.Codec | undefined;
  #forget: (() => void) | undefined;
  #hasEnded = false;

  constructor(settings: Settings) {
    this.settings = settings;
    this.#open();
  }

  #open(): void {
    this.#codec = createCodec(this.settings);
    this.#forget = whenCollected(this, disposer(this.#codec));
    this.#hasEnded = false;
    // Streams that are closed need no collection, so only a growing number counts.
    if (++open.count <= open.peak) return;
    open.peak = open.count;
    charge(CODEC_BYTES);
  }

  #close(): void {
    if (!this.#codec) return;
    this.#forget?.();
    this.#codec[Symbol.dispose]();
    this.#codec = undefined;
    open.count--;
  }

  #call<T>(operation: (codec: component.Codec) => T): T {
    try {
      return operation(this.#codec ?? fail("ERR_INTERNAL_ASSERTION", "zlib binding closed"));
    } catch (error) {
      const { errno, message } = failureOf(error);
      throw Object.assign(new Error(message), { errno, code: codeOf(this.settings, errno) });
    }
  }

  /** Works only as far as `room` allows, which bounds what a small input can expand to. */
  step(input: Uint8Array, flush: number, room = STEP_BYTES): Step {
    const { library, compresses, rejectsGarbage } = this.settings;
    if (rejectsGarbage && this.#hasEnded && input.length > 0) fail("ERR_TRAILING_JUNK_AFTER_STREAM_END", "Trailing junk found after the end of the compressed stream", TypeError);
    room = Math.min(room, STEP_BYTES);
    const part = input.subarray(0, STEP_BYTES);
    const { output, read, hasEnded } = this.#call((codec) => codec.run(part, input.length - part.length, flush, room));
    const isStuck = read === 0 && output.length === 0 && hasEnded === this.#hasEnded;
    const isDone = isStuck || (read === input.length && (hasEnded || output.length < room));
    this.#hasEnded = hasEnded;
    this.bytesRead += read;
    if (isDone && !hasEnded && !compresses && flush === FLUSHES[library].finish) {
      throw Object.assign(new Error("unexpected end of file"), { errno: constants.Z_BUF_ERROR, code: "Z_BUF_ERROR" });
    }
    return { output: Buffer.from(output.buffer, output.byteOffset, output.length), rest: input.subarray(read), isDone };
  }

  /** All output of a write. */
  convert(input: Uint8Array, flush: number): Buffer {
    const parts: Buffer[] = [];
    for (let [length, isDone] = [0, false]; !isDone; ) {
      const step = this.step(input, flush);
      if ((length += step.output.length) > this.settings.maxOutputLength) throw tooLarge(this.settings.maxOutputLength);
      if (step.output.length > 0) parts.push(step.output);
      ({ rest: input, isDone } = step);
    }
    return parts.length === 1 ? parts[0] : Buffer.concat(parts);
  }

  /** Only after a flush. */
  setLevel(level: number, strategy: number): void {
    this.#call((codec) => codec.setLevel(level, strategy));
    if (this.settings.zlib) Object.assign(this.settings.zlib, { level, strategy });
  }

  reset(): void {
    this.#close();
    this.#open();
  }

  close(): void {
    this.#close();
  }
}
