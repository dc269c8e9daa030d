// The key objects of `node:crypto`.

import { bytes, type Encoding, fail, isBinary, join, object, toBuffer, unsupported, wrongType, wrongValue } from "./arguments.ts";
import { members } from "./der.ts";
import { curveOf, type Format, fromDer, fromJwk, fromPem, modulusBits, publicPart, toJwk, toPem } from "./key-formats.ts";
import { type Material, materials, typeOf } from "./material.ts";
import { attempt, type Key, type KeyFormat, native, seed } from "./native.ts";
import { CryptoKey } from "./web/key.ts";

export type KeyOptions = { key?: unknown; format?: string; type?: string; encoding?: Encoding; cipher?: string; passphrase?: unknown };

const INCOMPATIBLE = "ERR_CRYPTO_INCOMPATIBLE_KEY_OPTIONS";

export class KeyObject {
  constructor(material: Material) {
    if (new.target === KeyObject) fail("ERR_ILLEGAL_CONSTRUCTOR", "Illegal constructor", TypeError);
    materials.set(this, material);
  }

  static from(key: unknown): KeyObject {
    return key instanceof CryptoKey ? keyObject(materials.get(key) as Material) : wrongType("key", "an instance of CryptoKey", key);
  }

  get type(): KeyType {
    return typeOf(materials.get(this) as Material);
  }

  get [Symbol.toStringTag](): string {
    return "KeyObject";
  }

  equals(other: unknown): boolean {
    if (!(other instanceof KeyObject)) wrongType("otherKeyObject", "an instance of KeyObject", other);
    const [first, second] = [this, other].map((key) => materials.get(key) as Material).map((key) => ("kind" in key ? join([Buffer.from(key.kind), ...key.public]) : key));
    return this.type === other.type && native().equal(first, second);
  }
}

class SecretKeyObject extends KeyObject {
  get symmetricKeySize(): number {
    return secretOf("key", this).length;
  }

  export(options: KeyOptions = {}): Buffer | JsonWebKey {
    const [{ format = "buffer" }, secret] = [object("options", options), toBuffer(secretOf("key", this))];
    return format === "jwk" ? { kty: "oct", k: secret.toString("base64url") } : format === "buffer" ? secret : wrongValue("options.format", format);
  }
}

class AsymmetricKeyObject extends KeyObject {
  get asymmetricKeyType(): string {
    const key = publicKeyOf(this);
    return curveOf(key) ? "ec" : key.kind;
  }

  get asymmetricKeyDetails(): object {
    const key = publicKeyOf(this);
    if (key.kind === "rsa") return { modulusLength: modulusBits(key), publicExponent: BigInt(`0x${toBuffer(key.public[1]).toString("hex")}`) };
    return curveOf(key) ? { namedCurve: curveOf(key)?.name } : {};
  }

  export(options: KeyOptions): string | Buffer | JsonWebKey {
    return exportKey(materials.get(this) as Key, object("options", options));
  }
}

export function keyObject(material: Material): KeyObject {
  return "kind" in material ? new AsymmetricKeyObject(material) : new SecretKeyObject(material);
}

export function exportKey(key: Key, { format, type, cipher, passphrase }: KeyOptions): string | Buffer | JsonWebKey {
  const isPrivate = key.private.length > 0;
  const encrypts = isPrivate && (cipher != null || passphrase !== undefined);
  if (format === "jwk") return encrypts ? fail(INCOMPATIBLE, "The selected key encoding jwk does not support encryption.") : toJwk(key);
  if (format !== "pem" && format !== "der") wrongValue("options.format", format);
  if (!(isPrivate ? ["pkcs1", "pkcs8", "sec1"] : ["pkcs1", "spki"]).includes(type as string)) wrongValue("options.type", type);
  const layout = (type === "pkcs1" ? `pkcs1-${typeOf(key)}` : type) as KeyFormat;
  let der = attempt(INCOMPATIBLE, (api) => api.encodeKey(layout, key));
  if (encrypts) {
    if (typeof cipher !== "string") wrongValue("options.cipher", cipher);
    if (type !== "pkcs8" || !/^aes(-(128|256)-cbc|128|256)$/i.test(cipher)) unsupported(`encrypting a ${type} key with ${cipher}`);
    der = native().encryptPkcs8(der, bytes("options.passphrase", passphrase), cipher.includes("256"), seed());
  }
  return format === "der" ? toBuffer(der) : toPem(der, encrypts ? "encrypted" : layout);
}

function wrongKey(material: Material, expected: string): never {
  fail("ERR_CRYPTO_INVALID_KEY_OBJECT_TYPE", `Invalid key object type ${typeOf(material)}, expected ${expected}.`, TypeError);
}

export function secretOf(name: string, key: unknown, encoding?: Encoding): Uint8Array {
  const material = materials.get(key as object) ?? bytes(name, key, encoding);
  return "kind" in material ? wrongKey(material, "secret") : material;
}

function formatOf(der: Uint8Array, type: string | undefined, isPrivate: boolean): Format {
  if (type === "pkcs1") return isPrivate || members(der).length > 2 ? "pkcs1-private" : "pkcs1-public";
  if (type === "pkcs8") return members(der).length === 2 ? "encrypted" : type;
  return type === "sec1" || (type === "spki" && !isPrivate) ? type : wrongValue("options.type", type);
}

function read(input: unknown, isPrivate: boolean): Key {
  const hasOptions = typeof input === "object" && input !== null && !isBinary(input) && !materials.has(input);
  const { key, format = "pem", type, encoding, passphrase }: KeyOptions = hasOptions ? input : { key: input };
  const known = materials.get(key as object);
  if (known) return "kind" in known && (!isPrivate || known.private.length > 0) ? known : wrongKey(known, isPrivate ? "private" : "private or public");
  if (format === "jwk") return fromJwk(object("key.key", key), isPrivate);
  const [data, secret] = [bytes(hasOptions ? "key.key" : "key", key, encoding), passphrase == null ? undefined : bytes("key.passphrase", passphrase, encoding)];
  if (format === "der") return fromDer(data, formatOf(data, type, isPrivate), secret);
  return format === "pem" ? fromPem(toBuffer(data).toString(), isPrivate, secret) : wrongValue("options.format", format);
}

export const publicKeyOf = (input: unknown): Key => publicPart(read(input, false));
export const privateKeyOf = (input: unknown): Key => read(input, true);

/**
 * Packages such as jsonwebtoken take whatever `createPublicKey` rejects as a shared secret. Node.js reads more kinds of PEM
 * than this module does, so PEM that is rejected there must be rejected here too.
 */
export function createSecretKey(key: unknown, encoding?: Encoding): KeyObject {
  const secret = bytes("key", key, encoding);
  try {
    if (toBuffer(secret).toString().includes("-----BEGIN")) publicKeyOf(secret);
  } catch (cause) {
    throw new TypeError(`an unreadable key in PEM format cannot be a shared secret: ${(cause as Error).message}`, { cause });
  }
  return keyObject(secret);
}
