// `crypto.subtle` (https://www.w3.org/TR/webcrypto-2/). Each method has finished with its arguments when it returns.

import { binary, fail, toBuffer } from "../arguments.ts";
import { digest, hashNamed } from "../digests.ts";
import { hashName, normalize, numberIn, rejecting, usagesIn } from "./algorithms.ts";
import type { CryptoKey } from "./key.ts";
import { exportKey, generateKey, importKey, secretBits } from "./keys.ts";
import { cipher, deriveBits, permit, sign, verify } from "./operations.ts";

const result = (data: Uint8Array): ArrayBuffer => new Uint8Array(data).buffer;

export class SubtleCrypto {
  constructor() {
    fail("ERR_ILLEGAL_CONSTRUCTOR", "Illegal constructor", TypeError);
  }

  get [Symbol.toStringTag](): string {
    return "SubtleCrypto";
  }

  async digest(algorithm: unknown, data: unknown): Promise<ArrayBuffer> {
    const message = binary("data", data);
    return result(digest(hashNamed(hashName(algorithm)), message));
  }

  async sign(algorithm: unknown, key: unknown, data: unknown): Promise<ArrayBuffer> {
    return result(sign(permit(algorithm, key, "sign"), binary("data", data)));
  }

  async verify(algorithm: unknown, key: unknown, signature: unknown, data: unknown): Promise<boolean> {
    return verify(permit(algorithm, key, "verify"), binary("signature", signature), binary("data", data));
  }

  async encrypt(algorithm: unknown, key: unknown, data: unknown): Promise<ArrayBuffer> {
    return result(cipher(permit(algorithm, key, "encrypt"), true, binary("data", data)));
  }

  async decrypt(algorithm: unknown, key: unknown, data: unknown): Promise<ArrayBuffer> {
    return result(cipher(permit(algorithm, key, "decrypt"), false, binary("data", data)));
  }

  async deriveBits(algorithm: unknown, key: unknown, length: unknown = null): Promise<ArrayBuffer> {
    return result(deriveBits(permit(algorithm, key, "deriveBits"), length === null ? undefined : numberIn({ length }, "length")));
  }

  async deriveKey(algorithm: unknown, key: unknown, derived: unknown, extractable: unknown, usages: unknown): Promise<CryptoKey> {
    const parameters = normalize(derived);
    return importKey("raw", deriveBits(permit(algorithm, key, "deriveKey"), secretBits(parameters)), parameters, Boolean(extractable), usagesIn(usages));
  }

  async generateKey(algorithm: unknown, extractable: unknown, usages: unknown): Promise<ReturnType<typeof generateKey>> {
    return generateKey(normalize(algorithm), Boolean(extractable), usagesIn(usages));
  }

  async importKey(format: string, data: unknown, algorithm: unknown, extractable: unknown, usages: unknown): Promise<CryptoKey> {
    return importKey(format, data, normalize(algorithm), Boolean(extractable), usagesIn(usages));
  }

  async exportKey(format: string, key: unknown): Promise<ArrayBuffer | JsonWebKey> {
    return exportKey(format, key);
  }

  async wrapKey(format: string, key: unknown, wrappingKey: unknown, algorithm: unknown): Promise<ArrayBuffer> {
    const [use, exported] = [permit(algorithm, wrappingKey, "wrapKey"), exportKey(format, key)];
    if (exported instanceof ArrayBuffer) return result(cipher(use, true, new Uint8Array(exported)));
    const json = JSON.stringify(exported);
    return result(cipher(use, true, Buffer.from(use.parameters.name === "AES-KW" ? json.padEnd(8 * Math.ceil(json.length / 8)) : json)));
  }

  async unwrapKey(format: string, wrapped: unknown, key: unknown, algorithm: unknown, unwrapped: unknown, extractable: unknown, usages: unknown): Promise<CryptoKey> {
    const plain = cipher(permit(algorithm, key, "unwrapKey"), false, binary("wrappedKey", wrapped));
    const data: unknown = format === "jwk" ? rejecting("Data", () => JSON.parse(toBuffer(plain).toString())) : plain;
    return importKey(format, data, normalize(unwrapped), Boolean(extractable), usagesIn(usages));
  }
}

export const subtle = Object.create(SubtleCrypto.prototype) as SubtleCrypto;
