// `node:buffer`: unenv's Buffer, with base64url and with the engine's codecs, which are much faster than interpreted ones.

import buffer from "unenv/node/buffer";

type Alphabet = "base64" | "base64url";

export const Buffer = buffer.Buffer;
const { from, byteLength, isEncoding } = Buffer;
const { toString, write } = Buffer.prototype as Buffer;
const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

function isUtf8(encoding: unknown): boolean {
  return typeof encoding !== "string" || /^(utf-?8)?$/i.test(encoding);
}

/** The decoder of base64 accepts both alphabets. */
function decodable<T>(encoding: T): T | "base64" {
  return encoding === "base64url" ? "base64" : encoding;
}

Object.assign(Buffer, {
  from(value: unknown, encoding?: unknown, length?: number): Buffer {
    if (typeof value === "string" && isUtf8(encoding)) return Object.setPrototypeOf(encoder.encode(value), Buffer.prototype) as Buffer;
    return Reflect.apply(from, Buffer, [value, decodable(encoding), length]) as Buffer;
  },
  byteLength: (value: string, encoding?: BufferEncoding): number =>
    typeof value === "string" && isUtf8(encoding) ? encoder.encode(value).length : byteLength(value, decodable(encoding)),
  isEncoding: (encoding: string): boolean => isEncoding(decodable(encoding)),
});

Object.assign(Buffer.prototype as Buffer, {
  toString(this: Buffer, encoding?: BufferEncoding, start = 0, end = this.length): string {
    const part = this.subarray(Math.max(start, 0), Math.max(end, 0)) as Buffer & { toBase64(options: { alphabet: Alphabet; omitPadding: boolean }): string };
    if (encoding === "base64" || encoding === "base64url") return part.toBase64({ alphabet: encoding, omitPadding: encoding === "base64url" });
    return isUtf8(encoding) ? decoder.decode(part) : toString.call(part, encoding);
  },
  write(this: Buffer, text: string, ...rest: unknown[]): number {
    return Reflect.apply(write, this, [text, ...rest.map(decodable)]) as number;
  },
});

export default { ...buffer, File, constants: { MAX_LENGTH: buffer.kMaxLength, MAX_STRING_LENGTH: 2 ** 29 } };
