// Additions to Web Crypto for a long-lived process: reuse of keys, and PBKDF2 for the SCRAM logins of drivers.

import { pbkdf2Sync } from "node:crypto";
import { bytesOf } from "../node/keys.ts";

const KEYS_MAX = 256;

const { subtle } = crypto;
const importKey = subtle.importKey.bind(subtle) as (...args: unknown[]) => Promise<unknown>;
const secrets = new WeakMap<object, Uint8Array>();
/** By the arguments of their import, least recently used first. */
const keys = new Map<string, unknown>();

function nameOf(algorithm: AlgorithmIdentifier): string {
  return (typeof algorithm === "string" ? algorithm : algorithm.name).toUpperCase();
}

function copy(data: BufferSource): Uint8Array {
  return new Uint8Array(bytesOf(ArrayBuffer.isView(data) ? data : new DataView(data)));
}

/** The engine never frees a key, and middleware imports the same one for each request. */
async function importOnce(format: string, data: BufferSource, ...rest: unknown[]): Promise<unknown> {
  const id = JSON.stringify([format, format === "jwk" ? data : Buffer.from(copy(data)).toString("base64"), rest]);
  const key = keys.get(id) ?? (await importKey(format, data, ...rest));
  keys.delete(id);
  if (keys.set(id, key).size > KEYS_MAX) keys.delete(keys.keys().next().value as string);
  return key;
}

Object.assign(subtle, {
  async importKey(format: string, data: BufferSource, algorithm: AlgorithmIdentifier, extractable: boolean, usages: string[]): Promise<unknown> {
    if (format !== "raw" || nameOf(algorithm) !== "PBKDF2") return importOnce(format, data, algorithm, extractable, usages);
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
