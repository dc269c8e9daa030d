// Random values, all from the host through runtime/random.ts.

import { binary, INT32_MAX, later, nowOrLater, object, outOfRange, wrongType } from "./arguments.ts";

/** The most that one call of `getRandomValues` fills. */
const BYTES_AT_ONCE = 65_536;

function extent(name: string, value: unknown, unit: number, max: number): number {
  if (typeof value !== "number") wrongType(name, "of type number", value);
  return value >= 0 && value * unit <= max ? Math.floor(value * unit) : outOfRange(name, `>= 0 && <= ${max}`, value * unit);
}

export function randomFillSync<T>(target: T, offset: unknown = 0, size?: unknown): T {
  const [all, unit] = [binary("buf", target), (target as Uint8Array).BYTES_PER_ELEMENT ?? 1];
  const start = extent("offset", offset, unit, all.length);
  const end = size === undefined ? all.length : start + extent("size", size, unit, INT32_MAX);
  if (end > all.length) outOfRange("size + offset", `<= ${all.length}`, end);
  for (let at = start; at < end; at += BYTES_AT_ONCE) crypto.getRandomValues(all.subarray(at, Math.min(at + BYTES_AT_ONCE, end)));
  return target;
}

export function randomFill(target: unknown, ...rest: unknown[]): void {
  const callback = rest.pop();
  randomFillSync(target, ...rest);
  later(callback, () => target);
}

export function randomBytes(size: unknown, callback?: unknown): Buffer {
  const result = randomFillSync(Buffer.alloc(extent("size", size, 1, INT32_MAX)));
  return nowOrLater(callback, () => result) as Buffer;
}

export function randomInt(...args: unknown[]): number | undefined {
  const [min, max, callback] = (args[1] === undefined || typeof args[1] === "function" ? [0, ...args] : args) as [number, number, unknown];
  if (!Number.isSafeInteger(min)) wrongType("min", "a safe integer", min);
  if (!Number.isSafeInteger(max)) wrongType("max", "a safe integer", max);
  const range = max - min;
  if (range <= 0) outOfRange("max", `greater than the value of "min" (${min})`, max);
  if (range >= 2 ** 48) outOfRange("max - min", `<= ${2 ** 48 - 1}`, range);
  for (;;) {
    const value = randomBytes(6).readUIntBE(0, 6);
    // Larger values would make the first numbers of the range more likely.
    if (value < 2 ** 48 - (2 ** 48 % range)) return nowOrLater(callback, () => min + (value % range));
  }
}

/** There is no cache to disable. */
export function randomUUID(options: { disableEntropyCache?: boolean } = {}): string {
  const { disableEntropyCache = false } = object("options", options);
  if (typeof disableEntropyCache !== "boolean") wrongType("options.disableEntropyCache", "of type boolean", disableEntropyCache);
  return crypto.randomUUID();
}
