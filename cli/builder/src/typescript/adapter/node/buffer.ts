// `node:buffer`: unenv's Buffer, with base64url and with the engine's codecs, which are much faster than interpreted ones.

import upstream from "unenv/node/buffer";

interface Codecs {
  toBase64(options: { alphabet: string; omitPadding: boolean }): string;
  toHex(): string;
}

const buffer = upstream as unknown as typeof import("node:buffer");
export const Buffer = buffer.Buffer;
const { from, byteLength, isEncoding } = Buffer;
const { copy, equals, toString, write } = Buffer.prototype as Buffer;
const find = Uint8Array.prototype.indexOf;
const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

function isUtf8(encoding: unknown): boolean {
  return typeof encoding !== "string" || /^(utf-?8)?$/i.test(encoding);
}

/** The decoder of base64 accepts both alphabets. */
function decodable<T>(encoding: T): T | "base64" {
  return encoding === "base64url" ? "base64" : encoding;
}

/** unenv's methods refuse other views of bytes. */
function asBuffer(bytes: Uint8Array): Uint8Array {
  return bytes instanceof Uint8Array && !(bytes instanceof Buffer) ? Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length) : bytes;
}

/** Nothing unless the text is well formed. Node.js accepts more. */
function decodeStrictly(text: string, encoding: unknown): Uint8Array | undefined {
  const codecs = Uint8Array as unknown as { fromHex(text: string): Uint8Array; fromBase64(text: string, options: object): Uint8Array };
  try {
    return encoding === "hex" ? codecs.fromHex(text) : decodable(encoding) === "base64" ? codecs.fromBase64(text, { alphabet: encoding }) : undefined;
  } catch {
    return undefined;
  }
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
    const bytes = typeof value === "string" ? (isUtf8(encoding) ? encoder.encode(value) : decodeStrictly(value, encoding)) : value instanceof Uint8Array && new Uint8Array(value);
    if (bytes) return Object.setPrototypeOf(bytes, Buffer.prototype) as Buffer;
    return Reflect.apply(from, Buffer, [value, decodable(encoding), length]) as Buffer;
  },
  byteLength: (value: string, encoding?: BufferEncoding): number =>
    typeof value === "string" && isUtf8(encoding) ? encoder.encode(value).length : byteLength(value, decodable(encoding)),
  isEncoding: (encoding: string): boolean => isEncoding(decodable(encoding)),
});

Object.assign(Buffer.prototype as Buffer, {
  toString(this: Buffer, encoding?: BufferEncoding, start = 0, end = this.length): string {
    const part = this.subarray(Math.max(start, 0), Math.max(end, 0)) as Buffer & Codecs;
    if (encoding === "base64" || encoding === "base64url") return part.toBase64({ alphabet: encoding, omitPadding: encoding === "base64url" });
    if (encoding === "hex") return part.toHex();
    return isUtf8(encoding) ? decoder.decode(part) : toString.call(part, encoding);
  },
  /** Unlike unenv's, this accepts a Uint8Array. */
  indexOf(this: Uint8Array, value: string | number | Uint8Array, offset?: number | BufferEncoding, encoding?: BufferEncoding): number {
    if (typeof offset === "string") [offset, encoding] = [0, offset];
    if (typeof value === "number") return find.call(this, value & 255, offset);
    const wanted = typeof value === "string" ? Buffer.from(value, encoding) : value;
    if (wanted.length === 0) return this.length - this.subarray(offset).length;
    for (let at = find.call(this, wanted[0], offset); at >= 0; at = find.call(this, wanted[0], at + 1)) {
      let length = 1;
      while (length < wanted.length && this[at + length] === wanted[length]) length++;
      if (length === wanted.length) return at;
    }
    return -1;
  },
  write(this: Buffer, text: string, ...rest: unknown[]): number {
    const offset = typeof rest[0] === "number" ? rest[0] : 0;
    if (typeof text !== "string" || !rest.every(isUtf8) || !(offset >= 0 && offset <= this.length)) return Reflect.apply(write, this, [text, ...rest.map(decodable)]) as number;
    const bytes = encoder.encode(text);
    let size = Math.min(bytes.length, this.length - offset, typeof rest[1] === "number" ? Math.max(rest[1], 0) : Infinity);
    // No part of a character is written.
    while (bytes[size] >> 6 === 2) size--;
    this.set(size < bytes.length ? bytes.subarray(0, size) : bytes, offset);
    return size;
  },
  copy(this: Buffer, target: Uint8Array, offset?: number, start?: number, end?: number): number {
    return copy.call(this, asBuffer(target), offset, start, end);
  },
  equals(this: Buffer, other: Uint8Array): boolean {
    return equals.call(this, asBuffer(other));
  },
});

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
for (const encoding of ["ascii", "base64", "hex", "latin1", "ucs2", "utf8"] as const) {
  Buffer.prototype[`${encoding}Slice`] = function (this: Buffer, start?: number, end?: number): string {
    return this.toString(encoding, start, end);
  };
  Buffer.prototype[`${encoding}Write`] = function (this: Buffer, text: string, offset = 0, length = this.length - offset): number {
    return this.write(text, offset, length, encoding);
  };
}

export default { ...buffer, File, isUtf8: isValidUtf8, isAscii: (bytes: Uint8Array) => new Uint8Array(bytes).every((byte) => byte < 128), constants: { MAX_LENGTH: buffer.kMaxLength, MAX_STRING_LENGTH: 2 ** 30 - 2 } };
