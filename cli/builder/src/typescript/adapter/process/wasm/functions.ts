// Functions and values where they cross between a module and JavaScript.

import type { FunctionType } from "./decode.ts";
import type { ValueType } from "./reader.ts";

/** Takes a module's values. It returns nothing, its one result, or an array of several. */
export type Code = (...args: unknown[]) => unknown;

/** What a funcref refers to. */
export interface Func {
  type: FunctionType;
  index: number;
  code: Code;
  exported?: Code;
}

const funcs = new WeakMap<object, Func>();

/** Nothing unless a module has exported the value. */
export const funcOf = (value: unknown): Func | undefined => funcs.get(value as object);

export function toWasm(type: string, value: unknown): unknown {
  switch (type as ValueType) {
    case "i": return (value as number) | 0;
    case "l": return BigInt.asIntN(64, value as bigint);
    case "f": return Math.fround(value as number);
    case "d": return +(value as number);
    case "x": return value;
    case "r":
      if (value !== null && !funcOf(value)) throw new TypeError("a funcref must be null or an exported WebAssembly function");
      return funcOf(value) ?? null;
  }
}

export function toJs(type: string, value: unknown): unknown {
  if (type === "f" || type === "d") return +(value as number);
  return type === "r" && value !== null ? exportOf(value as Func) : value;
}

function convertAll(types: string, values: unknown[], convert: typeof toJs): unknown[] {
  const converted = [];
  for (let index = 0; index < types.length; index++) converted.push(convert(types[index], values[index]));
  return converted;
}

export function exportOf(func: Func): Code {
  if (func.exported) return func.exported;
  const { params, results } = func.type;
  const exported: Code = (...args) => {
    const result = func.code(...convertAll(params, args, toWasm));
    return results.length > 1 ? convertAll(results, result as unknown[], toJs) : toJs(results, result);
  };
  funcs.set(exported, func);
  return (func.exported = Object.defineProperties(exported, { name: { value: String(func.index) }, length: { value: params.length } }));
}

export function importOf(callback: Code, type: FunctionType, index: number): Func {
  const { params, results } = type;
  const code: Code = (...args) => {
    const result = callback(...convertAll(params, args, toJs));
    if (results.length < 2) return results ? toWasm(results, result) : undefined;
    const values = [...(result as Iterable<unknown>)];
    if (values.length !== results.length) throw new TypeError(`an imported function returned ${values.length} values instead of ${results.length}`);
    return convertAll(results, values, toWasm);
  };
  return { type, index, code };
}
