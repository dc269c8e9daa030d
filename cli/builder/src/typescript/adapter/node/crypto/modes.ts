// Feeds a message in parts to the component's ciphers, which keep no state.

import { fail, join } from "./arguments.ts";
import { type Aead, attempt, EMPTY, native } from "./native.ts";

export interface Parameters {
  encrypts: boolean;
  key: Uint8Array;
  iv: Uint8Array;
  pads: boolean;
  associated: Uint8Array;
  /** Encryption sets it, and decryption compares it. */
  tag?: Uint8Array;
}

export interface Mode {
  update(data: Uint8Array): Uint8Array;
  final(): Uint8Array;
}

const [BLOCK, TAG] = [16, 16];

export function blockMode(name: "ecb" | "cbc", parameters: Parameters): Mode {
  const { encrypts, key } = parameters;
  let [iv, rest]: Uint8Array[] = [parameters.iv, EMPTY];
  return {
    update(data) {
      const all = join([rest, data]);
      // The last block may have padding.
      const end = Math.max(0, all.length - (all.length % BLOCK || (parameters.pads && !encrypts ? BLOCK : 0)));
      rest = all.slice(end);
      if (end === 0) return EMPTY;
      const result = native().aesBlocks(name, encrypts, false, key, iv, all.subarray(0, end));
      iv = (encrypts ? result : all).slice(end - BLOCK, end);
      return result;
    },
    final() {
      if (parameters.pads ? !encrypts && rest.length !== BLOCK : rest.length % BLOCK !== 0) fail("ERR_OSSL_WRONG_FINAL_BLOCK_LENGTH", "wrong final block length");
      return attempt("ERR_OSSL_BAD_DECRYPT", (api) => api.aesBlocks(name, encrypts, parameters.pads, key, iv, rest));
    },
  };
}

export function counterMode({ key, iv }: Parameters): Mode {
  let position = 0;
  return { update: (data) => native().aesCtr(key, iv, BigInt((position += data.length) - data.length), data), final: () => EMPTY };
}

export function wrapMode({ encrypts, key }: Parameters): Mode {
  return { update: (data) => attempt("ERR_OSSL_BAD_DECRYPT", (api) => api.aesBlocks("wrap", encrypts, false, key, EMPTY, data)), final: () => EMPTY };
}

/**
 * The libraries take only whole messages, but `update` must return its part at once. Both ciphers add a key stream, which is
 * the ciphertext of zeros. The plaintext is kept, and sealed at the end for its tag.
 */
export function authenticatedMode(name: Aead, parameters: Parameters): Mode {
  const { encrypts, key, iv } = parameters;
  const seal = (data: Uint8Array, associated: Uint8Array): Uint8Array => attempt("ERR_CRYPTO_INVALID_IV", (api) => api.seal(name, key, iv, associated, data));
  const plaintext: Uint8Array[] = [];
  let [stream, position]: [Uint8Array, number] = [EMPTY, 0];
  return {
    update(data) {
      const end = position + data.length;
      if (end > stream.length) stream = seal(new Uint8Array(Math.max(end, 2 * position)), EMPTY).subarray(0, -TAG);
      const result = native().xor(data, stream.subarray(position, end));
      plaintext.push(encrypts ? data : result);
      position = end;
      return result;
    },
    final() {
      const [tag, given] = [seal(join(plaintext), parameters.associated).slice(-TAG), parameters.tag];
      if (encrypts) parameters.tag = tag;
      else if (!given?.length || !native().equal(given, tag.subarray(0, given.length))) throw new Error("Unsupported state or unable to authenticate data");
      return EMPTY;
    },
  };
}
