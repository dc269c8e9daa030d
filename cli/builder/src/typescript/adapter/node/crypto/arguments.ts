// Checks and converts arguments, with the error codes of Node.js.

export type Encoding = BufferEncoding | "buffer" | undefined;
export type Callback = (error: unknown, ...results: unknown[]) => void;

export const INT32_MAX = 2 ** 31 - 1;

export function fail(code: string, message: string, kind: ErrorConstructor = Error): never {
  throw Object.assign(new kind(message), { code });
}

export function unsupported(what: string): never {
  fail("ERR_FEATURE_UNAVAILABLE_ON_PLATFORM", `node:crypto does not support ${what} in a sandbox`);
}

function describe(value: unknown): string {
  if (value == null) return String(value);
  if (typeof value === "function") return `function ${value.name}`;
  if (typeof value === "object") return `an instance of ${value.constructor?.name}`;
  if (typeof value === "string") return `type string ('${value.length > 28 ? `${value.slice(0, 25)}...` : value}')`;
  return `type ${typeof value} (${String(value)}${typeof value === "bigint" ? "n" : ""})`;
}

const roleOf = (name: string): string => (name.includes(".") ? "property" : "argument");

export function wrongType(name: string, expected: string, value: unknown): never {
  fail("ERR_INVALID_ARG_TYPE", `The "${name}" ${roleOf(name)} must be ${expected}. Received ${describe(value)}`, TypeError);
}

export function wrongValue(name: string, value: unknown): never {
  const shown = typeof value === "string" ? `'${value}'` : typeof value === "object" ? JSON.stringify(value) : String(value);
  fail("ERR_INVALID_ARG_VALUE", `The ${roleOf(name)} '${name}' is invalid. Received ${shown}`, TypeError);
}

export function outOfRange(name: string, expected: string, value: number): never {
  fail("ERR_OUT_OF_RANGE", `The value of "${name}" is out of range. It must be ${expected}. Received ${value}`, RangeError);
}

export function text(name: string, value: unknown): string {
  return typeof value === "string" ? value : wrongType(name, "of type string", value);
}

export function object<T>(name: string, value: T): NonNullable<T> {
  return typeof value === "object" && value !== null && !Array.isArray(value) ? value : wrongType(name, "of type object", value);
}

export function integer(name: string, value: unknown, min = 0, max = INT32_MAX): number {
  if (typeof value !== "number") wrongType(name, "of type number", value);
  if (!Number.isInteger(value)) outOfRange(name, "an integer", value);
  return value >= min && value <= max ? value : outOfRange(name, `>= ${min} && <= ${max}`, value);
}

export function isBinary(value: unknown): value is ArrayBuffer | ArrayBufferView {
  return ArrayBuffer.isView(value) || value instanceof ArrayBuffer;
}

/** Shares the memory of the value. */
export function binary(name: string, value: unknown): Uint8Array<ArrayBuffer> {
  if (!isBinary(value)) wrongType(name, "an instance of ArrayBuffer, Buffer, TypedArray, or DataView", value);
  return ArrayBuffer.isView(value) ? new Uint8Array(value.buffer as ArrayBuffer, value.byteOffset, value.byteLength) : new Uint8Array(value);
}

/** A copy, so that the caller may reuse its buffer. Node.js reads an unknown encoding as UTF-8. */
export function bytes(name: string, value: unknown, encoding?: Encoding): Uint8Array {
  if (typeof value === "string") return Buffer.from(value, encoding && Buffer.isEncoding(encoding) ? encoding : undefined);
  if (!isBinary(value)) wrongType(name, "of type string or an instance of ArrayBuffer, Buffer, TypedArray, or DataView", value);
  return binary(name, value).slice();
}

/** The argument of `update`. */
export function chunk(value: unknown, encoding?: Encoding): Uint8Array {
  if (typeof value !== "string" && !ArrayBuffer.isView(value)) wrongType("data", "of type string or an instance of Buffer, TypedArray, or DataView", value);
  if (typeof value === "string" && encoding === "hex" && value.length % 2 !== 0) {
    fail("ERR_INVALID_ARG_VALUE", `The argument 'encoding' is invalid for data of length ${value.length}. Received 'hex'`, TypeError);
  }
  return bytes("data", value, encoding);
}

export function join(parts: Uint8Array[]): Uint8Array {
  if (parts.length === 1) return parts[0];
  const joined = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  parts.reduce((offset, part) => (joined.set(part, offset), offset + part.length), 0);
  return joined;
}

export function toBuffer(data: Uint8Array): Buffer<ArrayBuffer> {
  return Object.setPrototypeOf(new Uint8Array(data), Buffer.prototype) as Buffer<ArrayBuffer>;
}

export function output(data: Uint8Array, encoding: Encoding): string | Buffer {
  return encoding && Buffer.isEncoding(encoding) ? toBuffer(data).toString(encoding) : toBuffer(data);
}

/** Does the work in a later turn of the event loop. There is no other thread. */
export function later(callback: unknown, work: () => unknown): undefined {
  if (typeof callback !== "function") wrongType("callback", "of type function", callback);
  setImmediate(() => {
    let result;
    try {
      result = work();
    } catch (error) {
      return void callback(error);
    }
    callback(null, result);
  });
}

export function nowOrLater<T>(callback: unknown, work: () => T): T | undefined {
  return callback === undefined ? work() : later(callback, work);
}

/** Most classes of `node:crypto` also work without `new`. */
export function callable<T extends new (...args: never[]) => unknown>(type: T): T {
  return new Proxy(type, { apply: (target, _, args) => Reflect.construct(target, args) });
}
