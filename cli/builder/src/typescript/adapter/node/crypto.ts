// `node:crypto`: hashes, key derivation, randomness, keys and verification. unenv supplies errors for the rest.

import { hmac } from "@noble/hashes/hmac.js";
import { pbkdf2 } from "@noble/hashes/pbkdf2.js";
import { scrypt } from "@noble/hashes/scrypt.js";
import upstream from "unenv/node/crypto";
import { HASHES, hashNamed } from "./hashes.ts";
import { bytesOf, createPrivateKey, createPublicKey, createSecretKey, type Data, KeyObject } from "./keys.ts";
import { refuseToSign, Verify, verify } from "./signatures.ts";

/** The most that one call of `getRandomValues` fills. */
const RANDOM_BYTES_MAX = 65_536;

class Hash {
  readonly #state: { update(bytes: Uint8Array): unknown; digest(): Uint8Array };

  constructor(name: string, key?: Uint8Array) {
    this.#state = key ? hmac.create(hashNamed(name), key) : hashNamed(name).create();
  }

  update(data: Data, encoding?: BufferEncoding): this {
    this.#state.update(bytesOf(data, encoding));
    return this;
  }

  digest(encoding?: BufferEncoding | "buffer"): string | Buffer {
    const digest = Buffer.from(this.#state.digest());
    return encoding && encoding !== "buffer" ? digest.toString(encoding) : digest;
  }
}

function randomFillSync<T extends ArrayBufferView>(target: T, offset = 0, size = target.byteLength - offset): T {
  const bytes = bytesOf(target).subarray(offset, offset + size) as Uint8Array<ArrayBuffer>;
  for (let at = 0; at < bytes.length; at += RANDOM_BYTES_MAX) crypto.getRandomValues(bytes.subarray(at, at + RANDOM_BYTES_MAX));
  return target;
}

function randomBytes(size: number): Buffer {
  return randomFillSync(Buffer.alloc(size));
}

function randomInt(first: number, second?: number): number {
  const [min, range] = second === undefined ? [0, first] : [first, second - first];
  if (!(Number.isSafeInteger(min) && Number.isSafeInteger(range) && range > 0 && range < 2 ** 48)) throw new RangeError("the range of randomInt is invalid");
  for (;;) {
    const value = randomBytes(6).readUIntBE(0, 6);
    // Larger values would make the first numbers of the range more likely.
    if (value < 2 ** 48 - (2 ** 48 % range)) return min + (value % range);
  }
}

function pbkdf2Sync(password: Data, salt: Data, iterations: number, length: number, hash: string): Buffer {
  return Buffer.from(pbkdf2(hashNamed(hash), bytesOf(password), bytesOf(salt), { c: iterations, dkLen: length }));
}

function scryptSync(password: Data, salt: Data, length: number, options: Record<string, number | undefined> = {}): Buffer {
  const [N, r, p] = [options.N ?? options.cost ?? 16_384, options.r ?? options.blockSize ?? 8, options.p ?? options.parallelization ?? 1];
  return Buffer.from(scrypt(bytesOf(password), bytesOf(salt), { N, r, p, dkLen: length }));
}

function timingSafeEqual(first: Data, second: Data): boolean {
  const [a, b] = [bytesOf(first), bytesOf(second)];
  if (a.length !== b.length) throw new RangeError("Input buffers must have the same byte length");
  return a.reduce((difference, byte, index) => difference | (byte ^ b[index]), 0) === 0;
}

/** Passes the result to a callback, if the last argument is one. */
function withCallback(call: (...args: never[]) => unknown): (...args: unknown[]) => unknown {
  return (...args) => {
    const done = typeof args.at(-1) === "function" ? (args.pop() as () => void) : undefined;
    const result = call(...(args as never[]));
    return done ? process.nextTick(done, null, result) : result;
  };
}

export default {
  ...upstream,
  KeyObject,
  createSecretKey,
  createPublicKey,
  createPrivateKey,
  Verify,
  createVerify: (algorithm: string) => new Verify(algorithm),
  verify: withCallback(verify),
  createSign: refuseToSign,
  sign: refuseToSign,
  createHash: (name: string) => new Hash(name),
  createHmac: (name: string, key: Data) => new Hash(name, bytesOf(key)),
  hash: (name: string, data: Data, encoding: BufferEncoding = "hex") => new Hash(name).update(data).digest(encoding),
  getHashes: () => Object.keys(HASHES),
  randomBytes: withCallback(randomBytes),
  pseudoRandomBytes: withCallback(randomBytes),
  randomFill: withCallback(randomFillSync),
  randomFillSync,
  randomInt: withCallback(randomInt),
  pbkdf2: withCallback(pbkdf2Sync),
  pbkdf2Sync,
  scrypt: withCallback(scryptSync),
  scryptSync,
  timingSafeEqual,
};
