// `node:buffer`: unenv's Buffer, without its slow codecs and the methods whose results differ from Node.js's.

import upstream from "unenv/node/buffer";
import { invalidArgType } from "#std/errors/core.js";
import { validateInteger } from "#std/internal/validation.js";
import { encode, encodingOf, findEncoding } from "./encodings.ts";

interface Codecs {
  toBase64(options: { alphabet: string; omitPadding: boolean }): string;
  toHex(): string;
}

const STRING_LENGTH_MAX = 2 ** 30 - 2;

const buffer = upstream as unknown as typeof import("node:buffer");
export const Buffer = buffer.Buffer;
const { from, byteLength } = Buffer;
const { equals, toString } = Buffer.prototype as Buffer;
const { indexOf, lastIndexOf } = Uint8Array.prototype;
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** unenv's methods refuse other views of bytes. */
function asBuffer(bytes: Uint8Array): Uint8Array {
  return bytes instanceof Uint8Array && !(bytes instanceof Buffer) ? Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length) : bytes;
}

function search(bytes: Uint8Array, value: unknown, offset: unknown, name: unknown, step: 1 | -1): number {
  if (typeof offset === "string") [offset, name] = [undefined, offset];
  const given = Math.trunc(Number(offset));
  let start = Number.isNaN(given) ? (step > 0 ? 0 : bytes.length) : given < 0 ? given + bytes.length : given;
  const wanted = typeof value === "string" ? encode(value, encodingOf(name)) : typeof value === "number" ? Uint8Array.of(value) : value;
  if (!(wanted instanceof Uint8Array)) throw invalidArgType("value", ["number", "string", "Buffer", "Uint8Array"], value);
  if (wanted.length === 0) return Math.min(Math.max(start, 0), bytes.length);
  const unit = name && typeof value !== "number" && findEncoding(name) === "utf16le" ? 2 : 1;
  const find = step > 0 ? indexOf : lastIndexOf;
  if (step > 0 && start < 0) start = 0;
  for (let at = start; wanted.length >= unit && at >= 0 && (at = find.call(bytes, wanted[0], at)) >= 0; at += step) {
    let length = 1;
    while (length < wanted.length && bytes[at + length] === wanted[length]) length++;
    if (length === wanted.length && at % unit === 0) return at;
  }
  return -1;
}

function indexFrom(value: unknown, name: string): number {
  const index = Math.min(Math.floor(Number(value)) || 0, Number.MAX_SAFE_INTEGER);
  if (index < 0) validateInteger(index, name, 0);
  return index;
}

function isValidUtf8(bytes: Uint8Array): boolean {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes), true;
  } catch {
    return false;
  }
}

Object.assign(Buffer, {
  from(value: unknown, encoding?: unknown, length?: number): Buffer {
    const bytes = typeof value === "string" ? encode(value, typeof encoding === "string" ? encodingOf(encoding) : "utf8") : value instanceof Uint8Array && new Uint8Array(value);
    if (bytes) return Object.setPrototypeOf(bytes, Buffer.prototype) as Buffer;
    return Reflect.apply(from, Buffer, [value, encoding, length]) as Buffer;
  },
  of: (...bytes: number[]): Buffer => Buffer.from(bytes),
  byteLength(value: string, name = "utf8"): number {
    const encoding = findEncoding(name) ?? "utf8";
    if (typeof value !== "string") return byteLength(value);
    if (encoding === "utf8") return encode(value, encoding).length;
    return encoding.startsWith("base64") ? Math.floor((value.length - (value.endsWith("==") ? 2 : Number(value.endsWith("=")))) * 0.75) : byteLength(value, encoding);
  },
  isEncoding: (name: unknown): boolean => typeof name === "string" && findEncoding(name) !== undefined,
});

Object.assign(Buffer.prototype as Buffer, {
  toString(this: Buffer, name?: string, start = 0, end = this.length): string {
    const encoding = encodingOf(name);
    const part = this.subarray(Math.max(start, 0), Math.max(end, 0)) as Buffer & Codecs;
    if (encoding === "base64" || encoding === "base64url") return part.toBase64({ alphabet: encoding, omitPadding: encoding === "base64url" });
    if (encoding === "hex") return part.toHex();
    return encoding === "utf8" ? decoder.decode(part) : toString.call(part, encoding);
  },
  indexOf(this: Uint8Array, value: unknown, offset?: unknown, encoding?: string): number {
    return typeof value === "number" && typeof offset !== "string" ? indexOf.call(this, value & 255, offset as number) : search(this, value, offset, encoding, 1);
  },
  lastIndexOf(this: Uint8Array, value: unknown, offset?: unknown, encoding?: string): number {
    return search(this, value, offset, encoding, -1);
  },
  write(this: Buffer, text: string, offset: number | string = 0, length?: number | string, name?: string): number {
    if (typeof offset === "string" && length === undefined) [offset, name] = [0, offset];
    else if (typeof length === "string") [length, name] = [undefined, length];
    if (typeof text !== "string") throw invalidArgType("string", "string", text);
    validateInteger(offset, "offset", 0, this.length);
    if (length !== undefined) validateInteger(length, "length", 0);
    const encoding = encodingOf(name);
    const bytes = encode(text, encoding);
    let size = Math.min(bytes.length, this.length - (offset as number), (length as number | undefined) ?? Infinity);
    // No part of a character is written.
    if (encoding === "utf8") while (bytes[size] >> 6 === 2) size--;
    if (encoding === "utf16le") size &= ~1;
    this.set(size < bytes.length ? bytes.subarray(0, size) : bytes, offset as number);
    return size;
  },
  copy(this: Buffer, target: ArrayBufferView, targetStart = 0, sourceStart = 0, sourceEnd = this.length): number {
    if (!ArrayBuffer.isView(target)) throw invalidArgType("target", ["Buffer", "Uint8Array"], target);
    const offset = indexFrom(targetStart, "targetStart");
    const start = indexFrom(sourceStart, "sourceStart");
    if (start > this.length) validateInteger(start, "sourceStart", 0, this.length);
    const size = Math.min(indexFrom(sourceEnd, "sourceEnd") - start, this.length - start, target.byteLength - offset);
    if (size <= 0) return 0;
    new Uint8Array(target.buffer, target.byteOffset + offset).set(new Uint8Array(this.buffer, this.byteOffset + start, size));
    return size;
  },
  equals(this: Buffer, other: Uint8Array): boolean {
    return equals.call(this, asBuffer(other));
  },
});
Buffer.prototype.toLocaleString = Buffer.prototype.toString;
for (const name of Object.keys(Buffer.prototype)) if (name.includes("BigUInt")) Buffer.prototype[name.replace("UInt", "Uint")] = Buffer.prototype[name];

// unenv computes these bit by bit.
for (const [kind, type, size] of [["Float", "Float32", 4], ["Double", "Float64", 8]] as const) {
  for (const order of ["LE", "BE"]) {
    Buffer.prototype[`read${kind}${order}`] = function (this: Buffer, offset = 0): number {
      return new DataView(this.buffer, this.byteOffset, this.length)[`get${type}`](offset, order === "LE");
    };
    Buffer.prototype[`write${kind}${order}`] = function (this: Buffer, value: number, offset = 0): number {
      return new DataView(this.buffer, this.byteOffset, this.length)[`set${type}`](offset, value, order === "LE"), offset + size;
    };
  }
}

// Parsers such as busboy call these internal methods.
for (const encoding of ["ascii", "base64", "base64url", "hex", "latin1", "ucs2", "utf8"] as const) {
  Buffer.prototype[`${encoding}Slice`] = function (this: Buffer, start?: number, end?: number): string {
    return this.toString(encoding, start, end);
  };
  Buffer.prototype[`${encoding}Write`] = function (this: Buffer, text: string, offset = 0, length = this.length - offset): number {
    return this.write(text, offset, length, encoding);
  };
}

export default { ...buffer, File, kStringMaxLength: STRING_LENGTH_MAX, isUtf8: isValidUtf8, isAscii: (bytes: Uint8Array) => new Uint8Array(bytes).every((byte) => byte < 128), constants: { MAX_LENGTH: buffer.kMaxLength, MAX_STRING_LENGTH: STRING_LENGTH_MAX } };
