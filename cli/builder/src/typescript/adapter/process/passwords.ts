// What drivers need for a SCRAM login (RFC 5802), and the engine lacks: PBKDF2 in Web Crypto, and `String.normalize`.

import { pbkdf2Sync } from "node:crypto";
import { bytesOf } from "../node/keys.ts";

const { subtle } = crypto;
const importKey = subtle.importKey.bind(subtle) as (...args: unknown[]) => Promise<unknown>;
const secrets = new WeakMap<object, Uint8Array>();

function nameOf(algorithm: AlgorithmIdentifier): string {
  return (typeof algorithm === "string" ? algorithm : algorithm.name).toUpperCase();
}

function copy(data: BufferSource): Uint8Array {
  return new Uint8Array(bytesOf(ArrayBuffer.isView(data) ? data : new DataView(data)));
}

Object.assign(subtle, {
  async importKey(format: string, data: BufferSource, algorithm: AlgorithmIdentifier, extractable: boolean, usages: string[]): Promise<unknown> {
    if (format !== "raw" || nameOf(algorithm) !== "PBKDF2") return importKey(format, data, algorithm, extractable, usages);
    const key = { type: "secret", extractable: false, algorithm: { name: "PBKDF2" }, usages };
    secrets.set(key, copy(data));
    return key;
  },
  async deriveBits(algorithm: Pbkdf2Params, key: object, bits: number): Promise<ArrayBuffer> {
    const secret = secrets.get(key);
    if (!secret || nameOf(algorithm) !== "PBKDF2") throw new DOMException("deriveBits supports only PBKDF2", "NotSupportedError");
    return new Uint8Array(pbkdf2Sync(secret, copy(algorithm.salt), algorithm.iterations, bits / 8, nameOf(algorithm.hash))).buffer;
  },
});

Object.defineProperty(String.prototype, "normalize", {
  value(this: string): string {
    if (/[\u0080-\uffff]/.test(this)) throw new RangeError("String.normalize supports only ASCII, because the engine has no Unicode tables");
    return String(this);
  },
  writable: true,
  configurable: true,
});
