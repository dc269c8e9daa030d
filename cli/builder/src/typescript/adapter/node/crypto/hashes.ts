// `Hash` and `Hmac`.

import type { TransformCallback, TransformOptions } from "node:stream";
import { chunk, type Encoding, fail, output, text, toBuffer, unsupported, wrongValue } from "./arguments.ts";
import { Digest, digest, hashNamed } from "./digests.ts";
import { secretOf } from "./keys.ts";
import { LazyTransform } from "./lazy-transform.ts";
import { EMPTY } from "./native.ts";

type Options = TransformOptions & { outputLength?: number };

const STATE = Symbol("state");
const IS_FINAL = Symbol("isFinal");

function finalized(): never {
  fail("ERR_CRYPTO_HASH_FINALIZED", "Digest already called");
}

class DigestStream extends LazyTransform {
  /** The result replaces the state. */
  [STATE]: Digest | Uint8Array;
  /** `digest` may be called once, also after the stream has ended. */
  [IS_FINAL] = false;

  constructor(state: Digest, options?: Options) {
    super(options);
    this[STATE] = state;
  }

  #result(): Uint8Array {
    const state = this[STATE];
    return state instanceof Digest ? (this[STATE] = state.finish()) : state;
  }

  update(data: unknown, encoding?: Encoding): this {
    const state = this[STATE];
    if (!(state instanceof Digest)) finalized();
    state.update(chunk(data, encoding));
    return this;
  }

  digest(encoding?: Encoding): string | Buffer {
    if (this[IS_FINAL]) finalized();
    this[IS_FINAL] = true;
    return output(this.#result(), `${encoding}` as Encoding);
  }

  override _transform(data: unknown, encoding: Encoding, done: TransformCallback): void {
    this.update(data, encoding);
    done();
  }

  override _flush(done: TransformCallback): void {
    done(null, toBuffer(this.#result()));
  }
}

export class Hash extends DigestStream {
  constructor(algorithm: string | Digest, options?: Options) {
    const state = algorithm instanceof Digest ? algorithm : new Digest(hashNamed(text("algorithm", algorithm)));
    if (options?.outputLength !== undefined && options.outputLength !== digest(state.hash, EMPTY).length) unsupported("another outputLength");
    super(state, options);
  }

  copy(options?: Options): Hash {
    const state = this[STATE];
    return state instanceof Digest ? new Hash(state.copy(), options) : finalized();
  }
}

export class Hmac extends DigestStream {
  constructor(algorithm: string, key: unknown, options?: Options) {
    super(new Digest(hashNamed(text("hmac", algorithm)), secretOf("key", key, options?.encoding)), options);
  }

  override digest(encoding?: Encoding): string | Buffer {
    return this[IS_FINAL] ? output(EMPTY, encoding) : super.digest(encoding);
  }
}

export function hash(algorithm: string, data: unknown, encoding: Encoding = "hex"): string | Buffer {
  if (text("outputEncoding", encoding) !== "buffer" && !Buffer.isEncoding(encoding)) wrongValue("outputEncoding", encoding);
  return output(digest(hashNamed(text("algorithm", algorithm)), chunk(data)), encoding);
}
