// The parameters, rows and errors of the package sqlite3.

import type { QueryResult, Value } from "spin:sqlite/sqlite@3.0.0";
import { NULL, toValue } from "./session.ts";

export type Row = Record<string, unknown>;
/** By name, or by a position that counts from 1. */
type Parameter = [key: string | number, value: Value | undefined];

/** SQLite's primary result codes, from 0. */
const CODES = "OK ERROR INTERNAL PERM ABORT BUSY LOCKED NOMEM READONLY INTERRUPT IOERR CORRUPT NOTFOUND FULL CANTOPEN PROTOCOL EMPTY SCHEMA TOOBIG CONSTRAINT MISMATCH MISUSE NOLFS AUTH FORMAT RANGE NOTADB".split(" ");
const MODES = { OPEN_READONLY: 1, OPEN_READWRITE: 2, OPEN_CREATE: 4, OPEN_URI: 0x40, OPEN_FULLMUTEX: 0x1_0000, OPEN_SHAREDCACHE: 0x2_0000, OPEN_PRIVATECACHE: 0x4_0000 };
export const CONSTANTS: Record<string, number> = { ...Object.fromEntries(CODES.map((name, number) => [name, number])), ...MODES };

/** `number` may be an extended code. */
export function sqliteError(number: number, message: string): Error {
  const errno = number & 0xff;
  const code = `SQLITE_${CODES[errno]}`;
  return Object.assign(new Error(`${code}: ${message}`), { errno, code });
}

function isScalar(given: unknown): boolean {
  return typeof given !== "object" || given === null || given instanceof Date || given instanceof RegExp || ArrayBuffer.isView(given);
}

/** The package leaves the parameter unbound for any other type. */
function convert(given: unknown): Value | undefined {
  if (typeof given === "boolean" || (typeof given === "number" && (given | 0) === given)) return { tag: "integer", val: BigInt(given) };
  if (given instanceof Date) return toValue(given.getTime());
  if (given instanceof RegExp) return toValue(String(given));
  if (!isScalar(given)) return toValue("[object Object]");
  return typeof given === "bigint" ? undefined : toValue(given);
}

/** Reads the values now, because the caller may change them before the statement runs. */
export function toParameters(args: unknown[]): Parameter[] {
  const [first] = args;
  const copy = (given: unknown): Value | undefined => convert(Buffer.isBuffer(given) ? Buffer.from(given) : given);
  if (!isScalar(first) && !Array.isArray(first)) return Object.entries(first as Row).map(([key, given]) => [/^\d+$/.test(key) ? Number(key) : key, copy(given)]);
  return Array.from(Array.isArray(first) ? first : args, (given, index) => [index + 1, copy(given)]);
}

/** `names` has an empty text for each parameter without a name. */
export function bind(names: string[], parameters: Parameter[]): Value[] {
  const values = names.map(() => NULL);
  for (const [key, value] of parameters) {
    if (!value) continue;
    const index = typeof key === "number" ? key - 1 : names.indexOf(key);
    if (!(index in values)) throw sqliteError(CONSTANTS.RANGE, "column index out of range");
    values[index] = value;
  }
  return values;
}

export function rowsOf({ columns, rows }: QueryResult): Row[] {
  const cell = (value: Value): unknown => (value.tag === "null" ? null : value.tag === "blob" ? Buffer.from(value.val) : value.tag === "integer" ? Number(value.val) : value.val);
  return rows.map(({ values }) => Object.fromEntries(values.map((value, index) => [columns[index], cell(value)])));
}
