// `Cipheriv` and `Decipheriv`.

import type { TransformCallback, TransformOptions } from "node:stream";
import { StringDecoder } from "node:string_decoder";
import { bytes, chunk, type Encoding, fail, join, text, toBuffer, unsupported } from "./arguments.ts";
import { secretOf } from "./keys.ts";
import { LazyTransform } from "./lazy-transform.ts";
import { authenticatedMode, blockMode, counterMode, type Mode, type Parameters, wrapMode } from "./modes.ts";
import { EMPTY } from "./native.ts";

type Options = TransformOptions & { authTagLength?: number };

const MODES = {
  ecb: { ivLength: 0, blockSize: 16, start: blockMode.bind(null, "ecb") },
  cbc: { ivLength: 16, blockSize: 16, start: blockMode.bind(null, "cbc") },
  ctr: { ivLength: 16, blockSize: 1, start: counterMode },
  gcm: { ivLength: 12, blockSize: 1, start: authenticatedMode.bind(null, "gcm") },
  wrap: { ivLength: 8, blockSize: 8, start: wrapMode },
  stream: { ivLength: 12, blockSize: 1, start: authenticatedMode.bind(null, "chacha20-poly1305") },
};
export const CIPHERS = new Map<string, { name: string; mode: keyof typeof MODES; keyLength: number }>([["chacha20-poly1305", { name: "chacha20-poly1305", mode: "stream", keyLength: 32 }]]);
for (const bits of [128, 192, 256]) {
  const names = { ecb: ["aes-#-ecb"], cbc: ["aes-#-cbc", "aes#"], ctr: ["aes-#-ctr"], gcm: ["id-aes#-gcm", "aes-#-gcm"], wrap: ["id-aes#-wrap", "aes#-wrap"] };
  for (const [mode, patterns] of Object.entries(names) as [keyof typeof names, string[]][]) {
    const aliases = patterns.map((pattern) => pattern.replace("#", String(bits)));
    for (const alias of aliases) CIPHERS.set(alias, { name: aliases[0], mode, keyLength: bits / 8 });
  }
}

export function getCipherInfo(name: string, options?: unknown): object | undefined {
  if (options !== undefined) unsupported("options of getCipherInfo");
  const cipher = CIPHERS.get(text("name", name).toLowerCase());
  return cipher && { ...cipher, blockSize: MODES[cipher.mode].blockSize, ivLength: MODES[cipher.mode].ivLength || undefined };
}

function invalidState(operation: string): never {
  fail("ERR_CRYPTO_INVALID_STATE", `Invalid state for operation ${operation}`);
}

class CipherStream extends LazyTransform {
  readonly #kind: keyof typeof MODES;
  readonly #isAuthenticated: boolean;
  readonly #parameters: Parameters;
  readonly #tagLength?: number;
  /** Absent after `final`. */
  #mode?: Mode;
  #hasData = false;
  #decoder?: StringDecoder & { encoding?: string };

  constructor(encrypts: boolean, name: string, givenKey: unknown, givenIv: unknown, options?: Options) {
    super(options);
    const cipher = CIPHERS.get(text("cipher", name).toLowerCase());
    const [key, iv] = [secretOf("key", givenKey, options?.encoding), givenIv === null ? EMPTY : bytes("iv", givenIv)];
    if (!cipher) fail("ERR_CRYPTO_UNKNOWN_CIPHER", `Unknown cipher: ${name}`);
    const { mode, keyLength } = cipher;
    if (mode === "gcm" ? iv.length === 0 : iv.length !== MODES[mode].ivLength) fail("ERR_CRYPTO_INVALID_IV", "Invalid initialization vector", TypeError);
    if (key.length !== keyLength) fail("ERR_CRYPTO_INVALID_KEYLEN", "Invalid key length", RangeError);
    if (mode === "wrap" && iv.some((byte) => byte !== 0xa6)) unsupported("key wrapping with another IV than that of RFC 3394");
    [this.#kind, this.#isAuthenticated] = [mode, mode === "gcm" || mode === "stream"];
    this.#tagLength = options?.authTagLength ?? (mode === "stream" ? 16 : undefined);
    if (this.#isAuthenticated && this.#tagLength !== undefined) this.#checkTag(this.#tagLength);
    this.#parameters = { encrypts, key, iv, pads: true, associated: EMPTY };
    this.#mode = MODES[mode].start(this.#parameters);
  }

  #checkTag(length: number): void {
    const isValid = Number.isInteger(length) && length <= 16 && (this.#kind === "gcm" ? length >= 12 || length === 8 || length === 4 : length > 0);
    if (!isValid || length !== (this.#tagLength ?? length)) fail("ERR_CRYPTO_INVALID_AUTH_TAG", `Invalid authentication tag length: ${length}`, TypeError);
  }

  #output(data: Uint8Array, encoding: Encoding, method: "write" | "end"): string | Buffer {
    if (!encoding || encoding === "buffer") return toBuffer(data);
    if (!Buffer.isEncoding(encoding)) fail("ERR_UNKNOWN_ENCODING", `Unknown encoding: ${encoding}`, TypeError);
    const decoder: StringDecoder & { encoding?: string } = new StringDecoder(encoding);
    if ((this.#decoder ??= decoder).encoding !== decoder.encoding) throw new Error("Cannot change encoding");
    return this.#decoder[method](toBuffer(data));
  }

  update(data: unknown, inputEncoding?: Encoding, outputEncoding?: Encoding): string | Buffer {
    const input = chunk(data, inputEncoding);
    if (!this.#mode) throw new Error("Trying to add data in unsupported state");
    this.#hasData ||= input.length > 0;
    return this.#output(this.#mode.update(input), outputEncoding, "write");
  }

  final(encoding?: Encoding): string | Buffer {
    const mode = this.#mode ?? invalidState("final");
    this.#mode = undefined;
    return this.#output(mode.final(), encoding, "end");
  }

  setAutoPadding(pads?: boolean): this {
    if (!this.#mode) invalidState("setAutoPadding");
    this.#parameters.pads = Boolean(pads);
    return this;
  }

  setAAD(data: unknown, options?: { encoding?: Encoding }): this {
    const added = bytes("buffer", data, options?.encoding);
    if (!this.#mode || !this.#isAuthenticated || this.#hasData) invalidState("setAAD");
    this.#parameters.associated = join([this.#parameters.associated, added]);
    return this;
  }

  getAuthTag(): Buffer {
    const { encrypts, tag } = this.#parameters;
    return encrypts && tag ? toBuffer(tag.subarray(0, this.#tagLength)) : invalidState("getAuthTag");
  }

  setAuthTag(data: unknown, encoding?: Encoding): this {
    const tag = bytes("buffer", data, encoding);
    if (!this.#mode || !this.#isAuthenticated || this.#parameters.encrypts || this.#parameters.tag) invalidState("setAuthTag");
    this.#checkTag(tag.length);
    this.#parameters.tag = tag;
    return this;
  }

  override _transform(data: unknown, encoding: Encoding, done: TransformCallback): void {
    done(null, this.update(data, encoding));
  }

  override _flush(done: TransformCallback): void {
    try {
      this.push(this.final());
    } catch (error) {
      return done(error as Error);
    }
    done();
  }
}

export class Cipheriv extends CipherStream {
  constructor(name: string, key: unknown, iv: unknown, options?: Options) {
    super(true, name, key, iv, options);
  }
}

export class Decipheriv extends CipherStream {
  constructor(name: string, key: unknown, iv: unknown, options?: Options) {
    super(false, name, key, iv, options);
  }
}
