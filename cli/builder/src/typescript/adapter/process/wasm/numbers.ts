// The numeric instructions that have no JavaScript operator. An i32 is a signed number, and an i64 a signed bigint.

import { trap } from "./errors.ts";

/** A NaN with a sign or payload, which a JavaScript number does not keep. Arithmetic turns it into a plain one. */
class Nan<Bits> {
  readonly bits: Bits;

  constructor(bits: Bits) {
    this.bits = bits;
  }

  valueOf(): number {
    return NaN;
  }
}

export type F32 = number | Nan<number>;
export type F64 = number | Nan<bigint>;

const { asIntN, asUintN } = BigInt;
const { clz32, fround, trunc } = Math;
const [NAN_32, NAN_64] = [0x7fc0_0000, 0x7ff8_0000_0000_0000n];
const [MIN_32, MIN_64] = [-(2 ** 31), -(2n ** 63n)];

const longs = new BigInt64Array(1);
const [doubles, ints, floats] = [new Float64Array(longs.buffer), new Int32Array(longs.buffer), new Float32Array(longs.buffer)];

export function f32FromBits(bits: number): F32 {
  ints[0] = bits;
  return Number.isNaN(floats[0]) ? new Nan(bits) : floats[0];
}

export function f64FromBits(bits: bigint): F64 {
  longs[0] = bits;
  return Number.isNaN(doubles[0]) ? new Nan(bits) : doubles[0];
}

export function f32Bits(value: F32): number {
  if (typeof value !== "number") return value.bits;
  floats[0] = value;
  return Number.isNaN(value) ? NAN_32 : ints[0];
}

export function f64Bits(value: F64): bigint {
  if (typeof value !== "number") return value.bits;
  doubles[0] = value;
  return Number.isNaN(value) ? NAN_64 : longs[0];
}

const low = (value: bigint): number => ((longs[0] = value), ints[0]);
const high = (value: bigint): number => ((longs[0] = value), ints[1]);
const unsigned = (value: bigint): bigint => (value < 0n ? asUintN(64, value) : value);
const ctz = (value: number): number => (value === 0 ? 32 : 31 - clz32(value & -value));
const divisor = <T>(value: T): T => value || trap("divide by zero");
const isOrdinary = (value: F32 | F64): value is number => typeof value === "number" && !Number.isNaN(value);

function popcnt(value: number): number {
  let count = 0;
  for (; value !== 0; value &= value - 1) count++;
  return count;
}

/** `end` is the first integer above the range. */
function truncated(value: number, min: number, end: number): number {
  const whole = trunc(value);
  return whole >= min && whole < end ? whole : trap("float unrepresentable in integer range");
}

function saturated(value: number, min: bigint, max: bigint): bigint {
  const whole = trunc(value);
  return Number.isNaN(whole) ? 0n : whole <= min ? min : whole >= max ? max : BigInt(whole);
}

/** A large value first gets a sticky bit, because rounding it to a double and then to a float could differ. */
function longToF32(value: bigint): number {
  const size = value < 0n ? -value : value;
  const result = fround(Number(size >= 2n ** 53n && size & 0xfffn ? (size & ~0xfffn) | 0x800n : size));
  return value < 0n ? -result : result;
}

function rotl64(value: bigint, count: bigint): bigint {
  return asIntN(64, (value << (count & 63n)) | (unsigned(value) >> (64n - (count & 63n))));
}

/** Translated code has this as `R`. */
export const NUMBERS = {
  asIntN, clz32, fround, trunc, imul: Math.imul, ceil: Math.ceil, floor: Math.floor, sqrt: Math.sqrt, min: Math.min, max: Math.max, long: BigInt, double: Number,
  f32FromBits, f64FromBits, f32Bits, f64Bits, low, unsigned, ctz, popcnt, truncated, saturated, longToF32, rotl64, trap,
  div: (a: number, b: number): number => (a === MIN_32 && b === -1 ? trap("divide result unrepresentable") : (a / divisor(b)) | 0),
  divU: (a: number, b: number): number => ((a >>> 0) / (divisor(b) >>> 0)) | 0,
  rem: (a: number, b: number): number => a % divisor(b) | 0,
  remU: (a: number, b: number): number => (a >>> 0) % (divisor(b) >>> 0) | 0,
  rotl: (value: number, count: number): number => (value << count) | (value >>> -count),
  clz64: (value: bigint): bigint => BigInt(high(value) === 0 ? 32 + clz32(low(value)) : clz32(high(value))),
  ctz64: (value: bigint): bigint => BigInt(low(value) === 0 ? 32 + ctz(high(value)) : ctz(low(value))),
  popcnt64: (value: bigint): bigint => BigInt(popcnt(low(value)) + popcnt(high(value))),
  div64: (a: bigint, b: bigint): bigint => (a === MIN_64 && b === -1n ? trap("divide result unrepresentable") : a / divisor(b)),
  divU64: (a: bigint, b: bigint): bigint => asIntN(64, unsigned(a) / unsigned(divisor(b))),
  rem64: (a: bigint, b: bigint): bigint => a % divisor(b),
  remU64: (a: bigint, b: bigint): bigint => asIntN(64, unsigned(a) % unsigned(divisor(b))),
  abs32: (value: F32): F32 => (isOrdinary(value) ? Math.abs(value) : f32FromBits(f32Bits(value) & ~MIN_32)),
  abs64: (value: F64): F64 => (isOrdinary(value) ? Math.abs(value) : f64FromBits(f64Bits(value) & ~MIN_64)),
  neg32: (value: F32): F32 => (isOrdinary(value) ? -value : f32FromBits(f32Bits(value) ^ MIN_32)),
  neg64: (value: F64): F64 => (isOrdinary(value) ? -value : f64FromBits(f64Bits(value) ^ MIN_64)),
  copysign32: (size: F32, sign: F32): F32 => f32FromBits((f32Bits(size) & ~MIN_32) | (f32Bits(sign) & MIN_32)),
  copysign64: (size: F64, sign: F64): F64 => f64FromBits((f64Bits(size) & ~MIN_64) | (f64Bits(sign) & MIN_64)),
  /** Ties go to the even integer. */
  nearest(value: number): number {
    const rounded = Math.round(value);
    return rounded - value === 0.5 && rounded % 2 !== 0 ? rounded - 1 : rounded;
  },
};
