// The key objects of `node:crypto`.

import { fromDer, fromJwk, fromPem, type Parsed, type PublicKey, toDer, toJwk, toPem } from "./key-formats.ts";

export type Data = string | ArrayBuffer | ArrayBufferView | KeyObject;
export type KeyOptions = { key: Data | JsonWebKey; format?: string; type?: string; encoding?: BufferEncoding };

export const NO_PRIVATE_KEYS = "node:crypto cannot sign with or export a private key in a sandbox; use Web Crypto, or the package jose";

export abstract class KeyObject {
  abstract readonly type: "secret" | "public" | "private";

  get [Symbol.toStringTag](): string {
    return "KeyObject";
  }
}

class SecretKey extends KeyObject {
  readonly type = "secret";
  readonly #bytes: Buffer;

  constructor(bytes: Buffer) {
    super();
    this.#bytes = bytes;
  }

  get symmetricKeySize(): number {
    return this.#bytes.length;
  }

  export(options?: { format?: string }): Buffer | JsonWebKey {
    return options?.format === "jwk" ? { kty: "oct", k: this.#bytes.toString("base64url") } : Buffer.from(this.#bytes);
  }
}

/** Of a private key, it keeps only the public part. */
class AsymmetricKey extends KeyObject {
  readonly type: "public" | "private";
  readonly publicPart: PublicKey;

  constructor(type: "public" | "private", publicPart: PublicKey) {
    super();
    this.type = type;
    this.publicPart = publicPart;
  }

  get asymmetricKeyType(): string {
    return this.publicPart.type;
  }

  get asymmetricKeyDetails(): object {
    const key = this.publicPart;
    return key.type === "rsa" ? { modulusLength: key.n.toString(2).length, publicExponent: key.e } : { namedCurve: key.curve.name };
  }

  export({ format, type }: { format?: string; type?: string } = {}): string | Buffer | JsonWebKey {
    if (this.type === "private") throw new Error(NO_PRIVATE_KEYS);
    if (format === "jwk") return toJwk(this.publicPart);
    if (format === "der") return toDer(this.publicPart, type);
    if (format === "pem") return toPem(this.publicPart, type);
    throw new TypeError(`the key format ${format} is invalid`);
  }
}

export function bytesOf(data: Data, encoding?: BufferEncoding): Uint8Array {
  if (typeof data === "string") return Buffer.from(data, encoding);
  if (data instanceof SecretKey) return data.export() as Buffer;
  if (data instanceof KeyObject) throw new TypeError(`expected a secret key, but got a ${data.type} key`);
  if (data instanceof ArrayBuffer) return new Uint8Array(data);
  if (!ArrayBuffer.isView(data)) throw new TypeError(`expected a string or bytes, but got ${typeof data}`);
  return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
}

function parse(input: Data | KeyOptions, onlyPrivate: boolean): Parsed {
  const { key, format = "pem", type, encoding }: KeyOptions = typeof input === "object" && "key" in input ? input : { key: input };
  if (key instanceof AsymmetricKey) return { key: key.publicPart, isPrivate: key.type === "private" };
  if (key instanceof KeyObject) throw new TypeError("expected a public or private key, but got a secret key");
  if (format === "jwk") return fromJwk(key as JsonWebKey);
  const bytes = bytesOf(key as Data, encoding);
  if (format === "der") return fromDer(bytes, type);
  if (format === "pem") return fromPem(new TextDecoder().decode(bytes), onlyPrivate);
  throw new TypeError(`the key format ${format} is invalid`);
}

export function createPublicKey(input: Data | KeyOptions): AsymmetricKey {
  return new AsymmetricKey("public", parse(input, false).key);
}

export function createPrivateKey(input: Data | KeyOptions): AsymmetricKey {
  const { key, isPrivate } = parse(input, true);
  if (!isPrivate) throw new TypeError("expected a private key, but got a public key");
  return new AsymmetricKey("private", key);
}

/**
 * Packages such as jsonwebtoken take whatever `createPublicKey` rejects as a shared secret. Node.js reads more kinds of PEM
 * than this module does, so PEM that is rejected there must be rejected here too.
 */
export function createSecretKey(key: Data, encoding?: BufferEncoding): SecretKey {
  const bytes = Buffer.from(bytesOf(key, encoding));
  try {
    if (bytes.toString().includes("-----BEGIN")) createPublicKey(bytes);
  } catch (cause) {
    throw new TypeError(`an unreadable key in PEM format cannot be a shared secret: ${(cause as Error).message}`, { cause });
  }
  return new SecretKey(bytes);
}
