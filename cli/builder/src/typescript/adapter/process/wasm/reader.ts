// The numbers, names and types of the binary format: https://webassembly.github.io/spec/core/binary.

import { invalid, unsupported } from "./errors.ts";

/** One letter, so that a list of types is a string: i32, i64 (long), f32, f64 (double), funcref and externref. */
export type ValueType = "i" | "l" | "f" | "d" | "r" | "x";

const VALUE_TYPES: Record<number, ValueType | undefined> = { 0x7f: "i", 0x7e: "l", 0x7d: "f", 0x7c: "d", 0x70: "r", 0x6f: "x" };
const [V128, EXNREF] = [0x7b, 0x69];
export const GARBAGE_COLLECTION = "garbage collection or typed references";

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export const isReference = (type: string): boolean => type === "r" || type === "x";

export class Reader {
  readonly bytes: Uint8Array;
  offset = 0;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }

  get isAtEnd(): boolean {
    return this.offset === this.bytes.length;
  }

  byte(): number {
    return this.bytes[this.offset++] ?? invalid("unexpected end");
  }

  u32(): number {
    let byte = this.bytes[this.offset++];
    if (byte < 128) return byte;
    this.offset--;
    for (let value = 0, shift = 0; ; shift += 7) {
      byte = this.byte();
      if (shift === 28 && byte > 15) invalid("integer too large");
      value |= (byte & 127) << shift;
      if (byte < 128) return value >>> 0;
    }
  }

  i32(): number {
    for (let value = 0, shift = 0; ; shift += 7) {
      const byte = this.byte();
      value |= (byte & 127) << shift;
      if (shift === 28) return byte < 8 || (byte >= 120 && byte < 128) ? value : invalid("integer too large");
      if (byte < 128) return (value << (25 - shift)) >> (25 - shift);
    }
  }

  i64(): bigint {
    for (let value = 0n, shift = 0; ; shift += 7) {
      const byte = this.byte();
      if (shift === 63 && byte !== 0 && byte !== 127) invalid("integer too large");
      value |= BigInt(byte & 127) << BigInt(shift);
      if (byte < 128) return BigInt.asIntN(Math.min(shift + 7, 64), value);
    }
  }

  /** Bytes after their length, unless that is given. */
  slice(length = this.u32()): Uint8Array {
    if (length > this.bytes.length - this.offset) invalid("length out of bounds");
    return this.bytes.subarray(this.offset, (this.offset += length));
  }

  view(length: number): DataView {
    return new DataView(this.bytes.buffer, this.slice(length).byteOffset, length);
  }

  name(): string {
    const bytes = this.slice();
    try {
      return decoder.decode(bytes);
    } catch {
      invalid("a name is not UTF-8");
    }
  }

  /** Each item takes at least a byte, so the input bounds the list. */
  list<T>(item: () => T): T[] {
    const items: T[] = [];
    for (let count = this.u32(); count > 0; count--) items.push(item());
    return items;
  }

  /** The item that the next index selects. */
  among<T>(items: ArrayLike<T>, what: string): T {
    const index = this.u32();
    return items[index] ?? invalid(`unknown ${what} ${index}`);
  }

  index({ length }: ArrayLike<unknown>, what: string): number {
    const index = this.u32();
    return index < length ? index : invalid(`unknown ${what} ${index}`);
  }

  valueType(): ValueType {
    const byte = this.byte();
    const type = VALUE_TYPES[byte];
    if (type) return type;
    if (byte === V128) unsupported("SIMD");
    if (byte === EXNREF) unsupported("exception handling");
    return byte >= 0x63 && byte <= 0x74 ? unsupported(GARBAGE_COLLECTION) : invalid(`invalid value type ${byte}`);
  }

  referenceType(): ValueType {
    // The index of a type, or the initial value of a table.
    if (this.bytes[this.offset] <= 0x40 || this.bytes[this.offset] >= 0x80) unsupported(GARBAGE_COLLECTION);
    const type = this.valueType();
    return isReference(type) ? type : invalid("expected a reference type");
  }
}
