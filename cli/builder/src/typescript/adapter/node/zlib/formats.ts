// The classes of `node:zlib` by name, and their options.

import { kMaxLength } from "node:buffer";
import type { Parameter, ZlibOptions } from "euston:components/compression@0.1.0";
import { binary, fail, integer, isBinary, outOfRange, wrongType } from "../crypto/arguments.ts";
import { constants } from "./constants.ts";

export type Options = Record<string, unknown>;
export type Library = "zlib" | "brotli" | "zstd";

export interface Format {
  library: Library;
  compresses: boolean;
  /** How zlib's `windowBits` selects the header. */
  header?: "zlib" | "gzip" | "none" | "any";
}

export interface Settings extends Format {
  chunkSize: number;
  flush: number;
  finishFlush: number;
  maxOutputLength: number;
  rejectsGarbage: boolean;
  dictionary: Uint8Array;
  zlib?: ZlibOptions;
  parameters: Parameter[];
  pledgedBytes?: bigint;
}

export const FORMATS = {
  Deflate: { library: "zlib", compresses: true, header: "zlib" },
  Inflate: { library: "zlib", compresses: false, header: "zlib" },
  Gzip: { library: "zlib", compresses: true, header: "gzip" },
  Gunzip: { library: "zlib", compresses: false, header: "gzip" },
  DeflateRaw: { library: "zlib", compresses: true, header: "none" },
  InflateRaw: { library: "zlib", compresses: false, header: "none" },
  Unzip: { library: "zlib", compresses: false, header: "any" },
  BrotliCompress: { library: "brotli", compresses: true },
  BrotliDecompress: { library: "brotli", compresses: false },
  ZstdCompress: { library: "zstd", compresses: true },
  ZstdDecompress: { library: "zstd", compresses: false },
} satisfies Record<string, Format>;

/** Each library's number for a plain `flush()`, for the end, and the highest one. */
export const FLUSHES: Record<Library, { full: number; finish: number; max: number }> = {
  zlib: { full: constants.Z_FULL_FLUSH, finish: constants.Z_FINISH, max: constants.Z_BLOCK },
  brotli: { full: constants.BROTLI_OPERATION_FLUSH, finish: constants.BROTLI_OPERATION_FINISH, max: constants.BROTLI_OPERATION_EMIT_METADATA },
  zstd: { full: constants.ZSTD_e_flush, finish: constants.ZSTD_e_end, max: constants.ZSTD_e_end },
};

export const EMPTY = new Uint8Array();

/** `undefined` and `NaN` select the default. */
export function numberIn(name: string, value: unknown, min: number, max: number, fallback: number): number {
  if (value === undefined || Number.isNaN(value)) return fallback;
  if (typeof value !== "number") wrongType(name, "of type number", value);
  if (!Number.isFinite(value)) outOfRange(name, "a finite number", value);
  if (value < min || value > max) outOfRange(name, max === Infinity ? `>= ${min}` : `>= ${min} and <= ${max}`, value);
  return Math.trunc(value) + 0;
}

export const levelOf = (name: string, value: unknown, fallback: number): number => numberIn(name, value, constants.Z_MIN_LEVEL, constants.Z_MAX_LEVEL, fallback);
export const strategyOf = (name: string, value: unknown, fallback: number): number => numberIn(name, value, constants.Z_DEFAULT_STRATEGY, constants.Z_FIXED, fallback);

function windowBitsOf({ compresses, header }: Format, given: unknown): number {
  // With 0, zlib takes the size from the header.
  const isFromHeader = !compresses && header !== "none" && (given === null || given === 0);
  const bits = isFromHeader ? 0 : numberIn("options.windowBits", given, compresses && header === "gzip" ? 9 : 8, constants.Z_MAX_WINDOWBITS, constants.Z_DEFAULT_WINDOWBITS);
  if (header === "none") return compresses ? -Math.max(bits, 9) : -bits;
  return header === "zlib" ? bits : (bits || constants.Z_MAX_WINDOWBITS) + (header === "gzip" ? 16 : 32);
}

function zlibOptionsOf(format: Format, options: Options): ZlibOptions {
  return {
    windowBits: windowBitsOf(format, options.windowBits),
    level: levelOf("options.level", options.level, constants.Z_DEFAULT_COMPRESSION),
    memoryLevel: numberIn("options.memLevel", options.memLevel, constants.Z_MIN_MEMLEVEL, constants.Z_MAX_MEMLEVEL, constants.Z_DEFAULT_MEMLEVEL),
    strategy: strategyOf("options.strategy", options.strategy, constants.Z_DEFAULT_STRATEGY),
  };
}

function parametersOf({ library, compresses }: Format, given: unknown): Parameter[] {
  const isBrotli = library === "brotli";
  const keyMax = isBrotli ? constants.BROTLI_PARAM_NDIRECT : compresses ? constants.ZSTD_c_overlapLog : constants.ZSTD_d_windowLogMax;
  const parameters = new Map<number, number>();
  for (const [name, value] of Object.entries(given || {})) {
    const key = Number(name);
    if (!Number.isInteger(key) || key < 0 || key > keyMax || parameters.has(key)) {
      fail(`ERR_${library.toUpperCase()}_INVALID_PARAM`, `${name} is not a valid ${isBrotli ? "Brotli" : "zstd"} parameter`, RangeError);
    }
    if (typeof value !== "number" && typeof value !== "boolean") wrongType("options.params[key]", "of type number", value);
    // For Node.js, -1 selects the default.
    if (value !== -1) parameters.set(key, Number(value) >>> 0);
  }
  return Array.from(parameters, ([key, value]) => ({ key, value }));
}

/** A copy, because `reset` uses it again. */
function dictionaryOf(given: unknown): Uint8Array {
  if (given === undefined) return EMPTY;
  return isBinary(given) ? binary("options.dictionary", given).slice() : wrongType("options.dictionary", "an instance of Buffer, TypedArray, DataView, or ArrayBuffer", given);
}

export function settingsOf(format: Format, options: Options): Settings {
  const { library } = format;
  const { finish, max } = FLUSHES[library];
  const { rejectGarbageAfterEnd = false, pledgedSrcSize } = options;
  if (typeof rejectGarbageAfterEnd !== "boolean") wrongType("options.rejectGarbageAfterEnd", "of type boolean", rejectGarbageAfterEnd);
  return {
    ...format,
    zlib: library === "zlib" ? zlibOptionsOf(format, options) : undefined,
    parameters: library === "zlib" ? [] : parametersOf(format, options.params),
    pledgedBytes: library === "zstd" && pledgedSrcSize !== undefined ? BigInt(integer("options.pledgedSrcSize", pledgedSrcSize, 0, Number.MAX_SAFE_INTEGER)) : undefined,
    dictionary: dictionaryOf(library === "zstd" ? (options.dictionary ?? undefined) : options.dictionary),
    chunkSize: numberIn("options.chunkSize", options.chunkSize, constants.Z_MIN_CHUNK, Infinity, constants.Z_DEFAULT_CHUNK),
    flush: numberIn("options.flush", options.flush, 0, max, 0),
    finishFlush: numberIn("options.finishFlush", options.finishFlush, 0, max, finish),
    // Programs pass Node.js's own limit, which is above that of a `Buffer` here.
    maxOutputLength: Math.min(numberIn("options.maxOutputLength", options.maxOutputLength, 1, Number.MAX_SAFE_INTEGER, kMaxLength), kMaxLength),
    rejectsGarbage: rejectGarbageAfterEnd,
  };
}
