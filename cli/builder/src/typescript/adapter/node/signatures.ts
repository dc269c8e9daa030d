// Verifies signatures for `node:crypto`, whose calls are synchronous, unlike the engine's. It does not sign, because the
// time of these libraries' arithmetic depends on the key.

import { type CHash, concatBytes } from "@noble/hashes/utils.js";
import { mgf1, PKCS1_SHA1, PKCS1_SHA224, PKCS1_SHA256, PKCS1_SHA384, PKCS1_SHA512, PSS } from "micro-rsa-dsa-dh/rsa.js";
import { HASHES, hashNamed } from "./hashes.ts";
import type { EcKey, RsaKey } from "./key-formats.ts";
import { bytesOf, createPublicKey, type Data, type KeyOptions, NO_PRIVATE_KEYS } from "./keys.ts";

type Options = { padding?: number; saltLength?: number; dsaEncoding?: string };
type Key = Data | (KeyOptions & Options);

const [RSA_PKCS1_PADDING, RSA_PKCS1_PSS_PADDING, RSA_PSS_SALTLEN_DIGEST] = [1, 6, -1];
const PKCS1 = new Map([
  [HASHES.sha1, PKCS1_SHA1],
  [HASHES.sha224, PKCS1_SHA224],
  [HASHES.sha256, PKCS1_SHA256],
  [HASHES.sha384, PKCS1_SHA384],
  [HASHES.sha512, PKCS1_SHA512],
]);

function verifyRsa(key: RsaKey, hash: CHash, data: Uint8Array, signature: Uint8Array, { padding = RSA_PKCS1_PADDING, saltLength }: Options): boolean {
  if (padding === RSA_PKCS1_PSS_PADDING) {
    const length = saltLength === RSA_PSS_SALTLEN_DIGEST ? hash.outputLen : saltLength;
    if (length === undefined || length < 0) throw new Error("RSA-PSS needs a saltLength in bytes, or RSA_PSS_SALTLEN_DIGEST");
    return PSS(hash, mgf1(hash), length).verify(key, data, signature);
  }
  const scheme = PKCS1.get(hash);
  if (!scheme || padding !== RSA_PKCS1_PADDING) throw new Error("RSA signatures support only SHA-1 and SHA-2, with PKCS #1 or PSS padding");
  return scheme.verify(key, data, signature);
}

function verifyEcdsa(key: EcKey, hash: CHash, data: Uint8Array, signature: Uint8Array, { dsaEncoding = "der" }: Options): boolean {
  if (dsaEncoding !== "der" && dsaEncoding !== "ieee-p1363") throw new TypeError(`the dsaEncoding ${dsaEncoding} is invalid`);
  if (dsaEncoding !== "der" && signature.length !== 2 * key.curve.bytes) return false;
  // Loading it draws random values, which would keep every user of `node:crypto` out of the snapshot.
  const { p256, p384, p521 } = require("@noble/curves/nist.js") as typeof import("@noble/curves/nist.js");
  const curve = { "P-256": p256, "P-384": p384, "P-521": p521 }[key.curve.jwk];
  return curve.verify(signature, hash(data), key.point, { prehash: false, lowS: false, format: dsaEncoding === "der" ? "der" : "compact" });
}

export function verify(algorithm: string | null | undefined, data: Data, given: Key, signature: Data): boolean {
  const key = createPublicKey(given).publicPart;
  const rest = [hashNamed(algorithm ?? "sha256"), bytesOf(data), bytesOf(signature), given as Options] as const;
  return key.type === "rsa" ? verifyRsa(key, ...rest) : verifyEcdsa(key, ...rest);
}

export class Verify {
  readonly #algorithm: string;
  readonly #parts: Uint8Array[] = [];

  constructor(algorithm: string) {
    hashNamed(algorithm);
    this.#algorithm = algorithm;
  }

  update(data: Data, encoding?: BufferEncoding): this {
    this.#parts.push(new Uint8Array(bytesOf(data, encoding)));
    return this;
  }

  write(data: Data, encoding?: BufferEncoding): boolean {
    return Boolean(this.update(data, encoding));
  }

  end(data: Data = "", encoding?: BufferEncoding): this {
    return this.update(data, encoding);
  }

  verify(key: Key, signature: Data, encoding?: BufferEncoding): boolean {
    return verify(this.#algorithm, concatBytes(...this.#parts), key, bytesOf(signature, encoding));
  }
}

export function refuseToSign(): never {
  throw new Error(NO_PRIVATE_KEYS);
}
