// Signatures, and encryption with RSA.

import { Writable, type WritableOptions } from "node:stream";
import { bytes, chunk, type Encoding, fail, nowOrLater, output, text, toBuffer, unsupported, wrongValue } from "./arguments.ts";
import { Digest, digest, hashNamed } from "./digests.ts";
import { privateKeyOf, publicKeyOf } from "./keys.ts";
import { attempt, EMPTY, type Hash, type Key, type Scheme, seed } from "./native.ts";

type Options = { padding?: number; saltLength?: number; dsaEncoding?: string; oaepHash?: string; oaepLabel?: unknown; encoding?: Encoding };

const PADDING = { pkcs1: 1, oaep: 4, pss: 6 };
const SALT = { digest: -1, automatic: -2, longest: -3 };
const FAILED = "ERR_CRYPTO_OPERATION_FAILED";
const FINISH = Symbol("finish");

function schemeOf(key: Key, hash: Hash, digestBytes: number, { padding = PADDING.pkcs1, saltLength = SALT.automatic, dsaEncoding = "der" }: Options): Scheme {
  if (padding !== padding >> 0) wrongValue("options.padding", padding);
  if (saltLength !== saltLength >> 0 || saltLength < SALT.longest) wrongValue("options.saltLength", saltLength);
  if (dsaEncoding !== "der" && dsaEncoding !== "ieee-p1363") wrongValue("options.dsaEncoding", dsaEncoding);
  if (key.kind === "rsa" && padding !== PADDING.pkcs1 && padding !== PADDING.pss) unsupported(`signatures with the padding ${padding}`);
  return { hash, isPss: padding === PADDING.pss, saltLength: saltLength === SALT.digest ? digestBytes : saltLength < 0 ? undefined : saltLength, isDer: dsaEncoding === "der" };
}

function prepare(algorithm: unknown, data: unknown, key: Key, options: Options): [Key, Scheme, Uint8Array] {
  const [hash, message] = [hashNamed(text("algorithm", algorithm ?? "sha256")), bytes("data", data)];
  if (key.kind === "ed25519" && algorithm != null) fail("ERR_OSSL_INVALID_DIGEST", "Ed25519 takes no digest");
  const input = key.kind === "ed25519" ? message : digest(hash, message);
  return [key, schemeOf(key, hash, input.length, options), input];
}

function signingKey(key: unknown): Key {
  return key ? privateKeyOf(key) : fail("ERR_CRYPTO_SIGN_KEY_REQUIRED", "No key provided to sign");
}

export function sign(algorithm: unknown, data: unknown, key: Options, callback?: unknown): Buffer | undefined {
  const args = prepare(algorithm, data, signingKey(key), key);
  return nowOrLater(callback, () => toBuffer(attempt(FAILED, (api) => api.sign(...args, seed()))));
}

export function verify(algorithm: unknown, data: unknown, key: Options, signature: unknown, callback?: unknown): boolean | undefined {
  const args = [...prepare(algorithm, data, publicKeyOf(key), key), bytes("signature", signature)] as const;
  return nowOrLater(callback, () => attempt(FAILED, (api) => api.verify(...args)));
}

class MessageStream extends Writable {
  #state?: Digest;

  constructor(algorithm: string, options?: WritableOptions) {
    super(options);
    this.#state = new Digest(hashNamed(text("algorithm", algorithm)));
  }

  #open(): Digest {
    return this.#state ?? fail("ERR_CRYPTO_INVALID_STATE", "Not initialised");
  }

  update(data: unknown, encoding?: Encoding): this {
    this.#open().update(chunk(data, encoding));
    return this;
  }

  override _write(data: unknown, encoding: Encoding, done: () => void): void {
    this.update(data, encoding);
    done();
  }

  [FINISH](key: Key, options: Options): [Key, Scheme, Uint8Array] {
    if (key.kind === "ed25519") fail("ERR_CRYPTO_UNSUPPORTED_OPERATION", "Unsupported crypto operation");
    const state = this.#open();
    this.#state = undefined;
    const result = state.finish();
    return [key, schemeOf(key, state.hash, result.length, options), result];
  }
}

export class Sign extends MessageStream {
  sign(key: Options, encoding?: Encoding): string | Buffer {
    return output(attempt(FAILED, (api) => api.sign(...this[FINISH](signingKey(key), key), seed())), encoding);
  }
}

export class Verify extends MessageStream {
  verify(key: Options, signature: unknown, encoding?: Encoding): boolean {
    return attempt(FAILED, (api) => api.verify(...this[FINISH](publicKeyOf(key), key), bytes("signature", signature, encoding)));
  }
}

function oaep({ padding = PADDING.oaep, oaepHash = "sha1", oaepLabel = EMPTY, encoding }: Options): [Hash, Uint8Array] {
  if (padding !== PADDING.oaep) unsupported(`this RSA operation with the padding ${padding}`);
  return [hashNamed(text("key.oaepHash", oaepHash)), bytes("key.oaepLabel", oaepLabel, encoding)];
}

export function publicEncrypt(options: Options, data: unknown): Buffer {
  const [key, [hash, label]] = [publicKeyOf(options), options.padding === PADDING.pkcs1 ? [undefined, EMPTY] : oaep(options)];
  return toBuffer(attempt(FAILED, (api) => api.rsaEncrypt(key, hash, label, bytes("buffer", data, options.encoding), seed())));
}

/** Decryption with PKCS #1 v1.5 would be a padding oracle. */
export function privateDecrypt(options: Options, data: unknown): Buffer {
  return toBuffer(attempt("ERR_OSSL_RSA_OAEP_DECODING_ERROR", (api) => api.rsaDecrypt(privateKeyOf(options), ...oaep(options), bytes("buffer", data, options.encoding), seed())));
}
