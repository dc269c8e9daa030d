// The hash functions by name, and a digest in progress.

import { fail, join } from "./arguments.ts";
import { type Hash, type Hasher, native } from "./native.ts";

export const HASHES = new Map<string, Hash>([
  ...(["md5", "ripemd160", "sha1", "sha224", "sha256", "sha384", "sha512", "blake2b512", "blake2s256"] as const).map((name) => [name, name] as const),
  ...(["md5", "sha1", "sha224", "sha256", "sha384", "sha512"] as const).flatMap((name) => [[`RSA-${name.toUpperCase()}`, name] as const, [`${name}WithRSAEncryption`, name] as const]),
  ...([224, 256, 384, 512] as const).map((bits) => [`sha3-${bits}`, `sha3b${bits}`] as const),
  ["sha512-224", "sha512t224"],
  ["sha512-256", "sha512t256"],
  ["ripemd", "ripemd160"],
  ["rmd160", "ripemd160"],
]);
const BY_LOWER_CASE = new Map([...HASHES].map(([name, hash]) => [name.toLowerCase(), hash]));
const PENDING_BYTES_MAX = 65_536;

export function hashNamed(name: string): Hash {
  const hash = HASHES.get(name) ?? BY_LOWER_CASE.get(name.toLowerCase().replace(/^sha2?-/, "sha").replace("/", "-"));
  return hash ?? fail("ERR_CRYPTO_INVALID_DIGEST", `Invalid digest: ${name}`, TypeError);
}

/** A short message takes one call, and leaves no state in the component if it is abandoned. */
export class Digest {
  readonly hash: Hash;
  readonly #key?: Uint8Array;
  #pending: Uint8Array[] = [];
  #pendingBytes = 0;
  #hasher?: Hasher;

  constructor(hash: Hash, key?: Uint8Array) {
    [this.hash, this.#key] = [hash, key];
  }

  /** The data must not change afterwards. */
  update(data: Uint8Array): void {
    if (data.length > 0) this.#pending.push(data);
    if ((this.#pendingBytes += data.length) > PENDING_BYTES_MAX) this.#flush();
  }

  #flush(): void {
    const [hasher, data] = [(this.#hasher ??= native().Hasher.create(this.hash, this.#key)), join(this.#pending)];
    // The component's memory never shrinks.
    for (let at = 0; at < data.length; at += PENDING_BYTES_MAX) hasher.update(data.subarray(at, at + PENDING_BYTES_MAX));
    [this.#pending, this.#pendingBytes] = [[], 0];
  }

  copy(): Digest {
    const copy = new Digest(this.hash, this.#key);
    [copy.#pending, copy.#pendingBytes, copy.#hasher] = [[...this.#pending], this.#pendingBytes, this.#hasher?.copy()];
    return copy;
  }

  /** The last call. */
  finish(): Uint8Array {
    if (!this.#hasher) return native().digest(this.hash, this.#key, join(this.#pending));
    this.#flush();
    const result = this.#hasher.digest();
    this.#hasher[Symbol.dispose]();
    return result;
  }
}

export function digest(hash: Hash, data: Uint8Array, key?: Uint8Array): Uint8Array {
  const state = new Digest(hash, key);
  state.update(data);
  return state.finish();
}
