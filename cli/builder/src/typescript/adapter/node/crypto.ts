// `node:crypto`.

import * as constants from "unenv/node/internal/crypto/constants";
import { diffieHellman, ECDH } from "./crypto/agreement.ts";
import { binary, callable, fail, unsupported } from "./crypto/arguments.ts";
import { Cipheriv, CIPHERS, Decipheriv, getCipherInfo } from "./crypto/ciphers.ts";
import derivation from "./crypto/derivation.ts";
import { HASHES } from "./crypto/digests.ts";
import * as generation from "./crypto/generation.ts";
import { Hash, hash, Hmac } from "./crypto/hashes.ts";
import { CURVES } from "./crypto/key-formats.ts";
import { createSecretKey, KeyObject, keyObject, privateKeyOf, publicKeyOf } from "./crypto/keys.ts";
import { native } from "./crypto/native.ts";
import * as random from "./crypto/random.ts";
import { privateDecrypt, publicEncrypt, Sign, sign, Verify, verify } from "./crypto/signatures.ts";
import { subtle } from "./crypto/web/subtle.ts";

const CLASSES: Record<string, new (...args: never[]) => unknown> = { Hash, Hmac, Cipheriv, Decipheriv, Sign, Verify, ECDH };
const MISSING = `Certificate DiffieHellman DiffieHellmanGroup X509Certificate checkPrime checkPrimeSync createCipher createDecipher createDiffieHellman createDiffieHellmanGroup
  generatePrime generatePrimeSync getDiffieHellman privateEncrypt publicDecrypt secureHeapUsed setEngine setFips`.split(/\s+/);

function missing(name: string): () => never {
  return function () {
    unsupported(name);
  };
}

function timingSafeEqual(first: unknown, second: unknown): boolean {
  const [a, b] = [binary("buf1", first), binary("buf2", second)];
  return a.length === b.length ? native().equal(a, b) : fail("ERR_CRYPTO_TIMING_SAFE_EQUAL_LENGTH", "Input buffers must have the same byte length", RangeError);
}

export default {
  ...Object.fromEntries(MISSING.map((name) => [name, missing(name)])),
  ...Object.fromEntries(Object.entries(CLASSES).map(([name, type]) => [name, callable(type)])),
  // Some packages call these with `new`.
  ...Object.fromEntries(Object.entries(CLASSES).map(([name, type]) => [`create${name}`, callable(type)])),
  ...derivation,
  ...generation,
  ...random,
  pseudoRandomBytes: random.randomBytes,
  getRandomValues: (array: Uint8Array<ArrayBuffer>) => crypto.getRandomValues(array),
  KeyObject,
  createSecretKey,
  createPublicKey: (key: unknown) => keyObject(publicKeyOf(key)),
  createPrivateKey: (key: unknown) => keyObject(privateKeyOf(key)),
  hash,
  sign,
  verify,
  publicEncrypt,
  privateDecrypt,
  diffieHellman,
  timingSafeEqual,
  getHashes: () => [...HASHES.keys()].sort(),
  getCiphers: () => [...CIPHERS.keys()].sort(),
  getCurves: () => CURVES.map(({ name }) => name),
  getCipherInfo,
  getFips: () => 0,
  constants: { ...constants },
  subtle,
  webcrypto: crypto,
};
