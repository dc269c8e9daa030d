// The JavaScript of the numeric instructions, by opcode. An expression has each operand once, and in order. `R` is `NUMBERS`.

import type { ValueType } from "./reader.ts";

export interface Operator {
  operand: ValueType;
  result: ValueType;
  /** The text before the first operand, and after each. */
  parts: string[];
}

/** The opcodes after the prefix 0xfc are added to this. */
export const PREFIXED = 256;
export const OPERATORS = Array.from<Operator | undefined>({ length: PREFIXED + 8 });

/** Defines consecutive opcodes. `$` stands for an operand. */
function define(opcode: number, [operand, result]: `${ValueType}${ValueType}`, ...templates: string[]): void {
  for (const template of templates) OPERATORS[opcode++] = { operand, result, parts: `(${template})`.split("$") } as Operator;
}

const test = (condition: string): string => `${condition}?1:0`;
const wrapped = (expression: string): string => `R.asIntN(64,${expression})`;
const orders = (unsigned: string): string[] => ["<", ">", "<=", ">="].flatMap((order) => [`$${order}$`, unsigned + order + unsigned]);
const FLOAT_TESTS = ["+$===+$", "+$!==+$", "$<$", "$>$", "$<=$", "$>=$"].map(test);
const ROUNDINGS = ["R.ceil($)", "R.floor($)", "R.trunc($)", "R.nearest(+$)"];
// The space separates the operator from a negative constant.
const ARITHMETIC = ["$+$", "$- $", "$*$", "$/$"];
const TO_I32 = ["R.truncated($,-(2**31),2**31)|0", "R.truncated($,0,2**32)|0"];
const TO_I64 = ["R.long(R.truncated($,-(2**63),2**63))", wrapped("R.long(R.truncated($,0,2**64))")];
const SATURATED_I32 = ["R.min(R.max($,-(2**31)),2**31-1)|0", "R.min(R.max($,0),2**32-1)|0"];
const SATURATED_I64 = ["R.saturated($,-(2n**63n),2n**63n-1n)", wrapped("R.saturated($,0n,2n**64n-1n)")];

define(0x45, "ii", "$?0:1", ...["$===$", "$!==$", ...orders("$>>>0")].map(test));
define(0x50, "li", "$?0:1", ...["$===$", "$!==$", ...orders("R.unsigned($)")].map(test));
define(0x5b, "fi", ...FLOAT_TESTS);
define(0x61, "di", ...FLOAT_TESTS);
define(0x67, "ii", "R.clz32($)", "R.ctz($)", "R.popcnt($)", "$+$|0", "$- $|0", "R.imul($,$)", "R.div($,$)", "R.divU($,$)", "R.rem($,$)", "R.remU($,$)");
define(0x71, "ii", "$&$", "$|$", "$^$", "$<<$", "$>>$", "$>>>$|0", "R.rotl($,$)", "R.rotl($,- $)");
define(0x79, "ll", "R.clz64($)", "R.ctz64($)", "R.popcnt64($)", ...ARITHMETIC.slice(0, 3).map(wrapped), "R.div64($,$)", "R.divU64($,$)", "R.rem64($,$)", "R.remU64($,$)");
define(0x83, "ll", "$&$", "$|$", "$^$", wrapped("$<<($&63n)"), "$>>($&63n)", wrapped("R.unsigned($)>>($&63n)"), "R.rotl64($,$)", "R.rotl64($,- $)");
define(0x8b, "ff", "R.abs32($)", "R.neg32($)", ...ROUNDINGS, ...["R.sqrt($)", ...ARITHMETIC].map((one) => `R.fround(${one})`), "R.min($,$)", "R.max($,$)", "R.copysign32($,$)");
define(0x99, "dd", "R.abs64($)", "R.neg64($)", ...ROUNDINGS, "R.sqrt($)", ...ARITHMETIC, "R.min($,$)", "R.max($,$)", "R.copysign64($,$)");
define(0xa7, "li", "R.low($)");
define(0xa8, "fi", ...TO_I32);
define(0xaa, "di", ...TO_I32);
define(0xac, "il", "R.long($)", "R.long($>>>0)");
define(0xae, "fl", ...TO_I64);
define(0xb0, "dl", ...TO_I64);
define(0xb2, "if", "R.fround($)", "R.fround($>>>0)");
define(0xb4, "lf", "R.longToF32($)", "R.longToF32(R.unsigned($))");
define(0xb6, "df", "R.fround($)");
define(0xb7, "id", "+$", "$>>>0");
define(0xb9, "ld", "R.double($)", "R.double(R.unsigned($))");
define(0xbb, "fd", "+$");
define(0xbc, "fi", "R.f32Bits($)");
define(0xbd, "dl", "R.f64Bits($)");
define(0xbe, "if", "R.f32FromBits($)");
define(0xbf, "ld", "R.f64FromBits($)");
define(0xc0, "ii", "$<<24>>24", "$<<16>>16");
define(0xc2, "ll", "R.asIntN(8,$)", "R.asIntN(16,$)", "R.asIntN(32,$)");
define(PREFIXED, "fi", ...SATURATED_I32);
define(PREFIXED + 2, "di", ...SATURATED_I32);
define(PREFIXED + 4, "fl", ...SATURATED_I64);
define(PREFIXED + 6, "dl", ...SATURATED_I64);
