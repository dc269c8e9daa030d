// Key agreement on elliptic curves.

import { bytes, type Encoding, fail, join, nowOrLater, object, output, text, toBuffer } from "./arguments.ts";
import { curveNamed, resized } from "./key-formats.ts";
import { privateKeyOf, publicKeyOf } from "./keys.ts";
import { attempt, type Key, native, seed } from "./native.ts";

const FAILED = "ERR_CRYPTO_OPERATION_FAILED";

export function diffieHellman(options: { privateKey: unknown; publicKey: unknown }, callback?: unknown): Buffer | undefined {
  const keys = [privateKeyOf(object("options", options).privateKey), publicKeyOf(options.publicKey)] as const;
  return nowOrLater(callback, () => toBuffer(attempt("ERR_CRYPTO_INCOMPATIBLE_KEY", (api) => api.agree(...keys))));
}

/** SEC 1, section 2.3.3. */
function encodePoint({ public: [point] }: Key, format = "uncompressed"): Uint8Array {
  if (format === "uncompressed") return point;
  if (format !== "compressed") fail("ERR_CRYPTO_ECDH_INVALID_FORMAT", `Invalid ECDH format: ${format}`, TypeError);
  return join([Uint8Array.of(2 + (point[point.length - 1] & 1)), point.subarray(1, (point.length + 1) / 2)]);
}

export class ECDH {
  readonly #curve: ReturnType<typeof curveNamed>;
  #key?: Key;

  constructor(curve: string) {
    this.#curve = curveNamed(text("curve", curve));
  }

  static convertKey(point: unknown, curve: string, inputEncoding?: Encoding, outputEncoding?: Encoding, format?: string): string | Buffer {
    const key = { public: [bytes("key", point, inputEncoding)], private: [], kind: curveNamed(text("curve", curve)).kind };
    return output(encodePoint(attempt(FAILED, (api) => api.completeKey(key)), format), outputEncoding);
  }

  #own(part: string): Key {
    return this.#key ?? fail(FAILED, `Failed to get ECDH ${part} key`);
  }

  generateKeys(encoding?: Encoding, format?: string): string | Buffer {
    this.#key = native().generateKey(this.#curve.kind, 0, 0, seed());
    return this.getPublicKey(encoding, format);
  }

  getPublicKey(encoding?: Encoding, format?: string): string | Buffer {
    return output(encodePoint(this.#own("public"), format), encoding);
  }

  getPrivateKey(encoding?: Encoding): string | Buffer {
    const [scalar] = this.#own("private").private;
    return output(scalar.subarray(scalar.findIndex(Boolean)), encoding);
  }

  setPrivateKey(scalar: unknown, encoding?: Encoding): this {
    const key = { kind: this.#curve.kind, public: [], private: [resized(bytes("key", scalar, encoding), this.#curve.bytes)] };
    this.#key = attempt("ERR_CRYPTO_INVALID_KEYTYPE", (api) => api.completeKey(key));
    return this;
  }

  computeSecret(point: unknown, inputEncoding?: Encoding, outputEncoding?: Encoding): string | Buffer {
    const peer = { kind: this.#curve.kind, public: [bytes("key", point, inputEncoding)], private: [] };
    return output(attempt("ERR_CRYPTO_ECDH_INVALID_PUBLIC_KEY", (api) => api.agree(this.#own("private"), peer)), outputEncoding);
  }
}
