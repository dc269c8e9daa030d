// A linear memory. It is an `ArrayBuffer` of the engine, so JavaScript shares it without copies.

import type { Limits } from "./decode.ts";
import { trap } from "./errors.ts";
import { type F32, f32Bits, f32FromBits, type F64, f64Bits, f64FromBits } from "./numbers.ts";

export const [PAGE_BYTES, PAGES_MAX] = [65_536, 65_536];

/** The typed arrays that translated code indexes, by their names there. */
export const VIEWS = { B: Uint8Array, C: Int8Array, H: Uint16Array, S: Int16Array, I: Int32Array, Q: BigInt64Array, P: Float32Array, D: Float64Array };
export type View = keyof typeof VIEWS;

const outOfBounds = (): never => trap("memory access out of bounds");

export class LinearMemory {
  readonly maximum: number | undefined;
  buffer!: ArrayBuffer;
  views!: { [Name in View]: InstanceType<(typeof VIEWS)[Name]> };
  data!: DataView;
  readonly #watchers: ((views: LinearMemory["views"]) => void)[] = [];

  constructor({ minimum, maximum }: Limits) {
    this.maximum = maximum;
    this.#use(new ArrayBuffer(minimum * PAGE_BYTES));
  }

  #use(buffer: ArrayBuffer): void {
    this.buffer = buffer;
    this.data = new DataView(buffer);
    this.views = Object.fromEntries(Object.entries(VIEWS).map(([name, Kind]) => [name, new Kind(buffer)])) as LinearMemory["views"];
    for (const watcher of this.#watchers) watcher(this.views);
  }

  /** In pages. */
  get size(): number {
    return this.buffer.byteLength / PAGE_BYTES;
  }

  /** Calls `watcher` now, and after each growth. */
  watch(watcher: (views: LinearMemory["views"]) => void): void {
    this.#watchers.push(watcher);
    watcher(this.views);
  }

  /** Returns the previous size, or -1. The previous buffer is detached, which tells JavaScript to renew its views. */
  grow(pages: number): number {
    const size = this.size;
    if (size + (pages >>> 0) > (this.maximum ?? PAGES_MAX)) return -1;
    let buffer;
    try {
      buffer = this.buffer.transfer((size + pages) * PAGE_BYTES);
    } catch {
      return -1;
    }
    this.#use(buffer);
    return size;
  }

  /** `index` is the address divided by the size. It is negative if it was computed from a signed address. */
  #address(view: View, index: number): number {
    const size = VIEWS[view].BYTES_PER_ELEMENT;
    const address = index < 0 ? (index * size) >>> 0 : index * size;
    return address + size <= this.buffer.byteLength ? address : outOfBounds();
  }

  /** For what a typed array cannot load: an unaligned address, one out of bounds, or a NaN. */
  load(view: View, index: number): number | bigint | F32 | F64 {
    const address = this.#address(view, index);
    const { data } = this;
    switch (view) {
      case "Q": return data.getBigInt64(address, true);
      case "I": return data.getInt32(address, true);
      case "H": return data.getUint16(address, true);
      case "S": return data.getInt16(address, true);
      case "P": return f32FromBits(data.getInt32(address, true));
      case "D": return f64FromBits(data.getBigInt64(address, true));
      default: return this.views[view][address];
    }
  }

  store(view: View, index: number, value: never): void {
    const address = this.#address(view, index);
    const { data } = this;
    switch (view) {
      case "Q": return data.setBigInt64(address, value, true);
      case "I": return data.setInt32(address, value, true);
      case "H": return data.setUint16(address, value, true);
      case "P": return data.setInt32(address, f32Bits(value), true);
      case "D": return data.setBigInt64(address, f64Bits(value), true);
      default: return data.setUint8(address, value);
    }
  }

  copy(target: number, source: number, length: number): void {
    const { B } = this.views;
    if ((target >>>= 0) + (length >>>= 0) > B.length || (source >>>= 0) + length > B.length) outOfBounds();
    B.copyWithin(target, source, source + length);
  }

  fill(target: number, value: number, length: number): void {
    const { B } = this.views;
    if ((target >>>= 0) + (length >>>= 0) > B.length) outOfBounds();
    B.fill(value, target, target + length);
  }

  init(segment: Uint8Array, target: number, source: number, length: number): void {
    const { B } = this.views;
    if ((target >>>= 0) + (length >>>= 0) > B.length || (source >>>= 0) + length > segment.length) outOfBounds();
    B.set(segment.subarray(source, source + length), target);
  }
}
