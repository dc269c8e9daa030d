// A table of references.

import type { TableType } from "./decode.ts";
import { trap } from "./errors.ts";
import type { Code, Func } from "./functions.ts";
import type { ValueType } from "./reader.ts";

/** The limit of the JavaScript interface. */
export const ELEMENTS_MAX = 10_000_000;

const outOfBounds = (): never => trap("table index is out of bounds");

export class ReferenceTable {
  readonly type: ValueType;
  readonly maximum: number | undefined;
  readonly elements: unknown[] = [];

  constructor({ type, minimum, maximum }: TableType, value: unknown) {
    [this.type, this.maximum] = [type, maximum];
    if (this.grow(value, minimum) < 0) throw new RangeError(`a table cannot have ${minimum} elements`);
  }

  get size(): number {
    return this.elements.length;
  }

  get(index: number): unknown {
    return index >>> 0 < this.size ? this.elements[index] : outOfBounds();
  }

  set(index: number, value: unknown): void {
    if (index >>> 0 >= this.size) outOfBounds();
    this.elements[index] = value;
  }

  /** The target of `call_indirect`. */
  callee(index: number, signature: string): Code {
    const func = this.elements[index] as Func | null | undefined;
    if (func?.type.signature === signature) return func.code;
    return func === undefined ? outOfBounds() : trap("null function or function signature mismatch");
  }

  /** Returns the previous size, or -1. */
  grow(value: unknown, count: number): number {
    const { size } = this;
    if (size + (count >>> 0) > Math.min(this.maximum ?? Infinity, ELEMENTS_MAX)) return -1;
    this.elements.length += count;
    this.elements.fill(value, size);
    return size;
  }

  fill(target: number, value: unknown, count: number): void {
    if ((target >>>= 0) + (count >>>= 0) > this.size) outOfBounds();
    this.elements.fill(value, target, target + count);
  }

  /** From a segment, or from the elements of a table, which may be this one. */
  copy(from: unknown[], target: number, source: number, count: number): void {
    if ((target >>>= 0) + (count >>>= 0) > this.size || (source >>>= 0) + count > from.length) outOfBounds();
    for (const value of from.slice(source, source + count)) this.elements[target++] = value;
  }
}
