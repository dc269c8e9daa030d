// Generates, imports and exports the keys of Web Crypto.

import { binary, fail, isBinary, object, text, toBuffer } from "../arguments.ts";
import { curveNamed, fromDer, fromJwk, modulusBits, publicPart, toJwk } from "../key-formats.ts";
import { type Material, typeOf } from "../material.ts";
import { type KeyKind, native, seed } from "../native.ts";
import { randomBytes } from "../random.ts";
import { ALGORITHMS, bytesIn, hashName, numberIn, type Parameters, reject, rejecting, required } from "./algorithms.ts";
import { createKey, type CryptoKey, type KeyAlgorithm, slotsOf } from "./key.ts";

const AES_BITS = [128, 192, 256];

const isDerivation = (name: string): boolean => name === "HKDF" || name === "PBKDF2";

/** The members that do not depend on the key's content. */
function describe(parameters: Parameters): KeyAlgorithm {
  const { name } = parameters;
  if (name === "HMAC" || name.startsWith("RSA")) return { name, hash: { name: hashName(required(parameters, "hash")) } };
  if (!name.startsWith("EC")) return { name };
  const namedCurve = String(required(parameters, "namedCurve"));
  return /^P-(256|384|521)$/.test(namedCurve) ? { name, namedCurve } : reject("NotSupported", "Unrecognized namedCurve");
}

function kindOf({ name, namedCurve }: KeyAlgorithm): KeyKind {
  return namedCurve ? curveNamed(namedCurve).kind : name.startsWith("RSA") ? "rsa" : (name.toLowerCase() as KeyKind);
}

/** The `alg` of a JWK (RFC 7518), with its alternatives. */
function jwkAlgorithms({ name, hash, length, namedCurve }: KeyAlgorithm): string[] {
  const bits = hash?.name.slice(4);
  if (name.startsWith("AES")) return [`A${length}${name.slice(4)}`];
  if (name === "RSA-OAEP") return [bits === "1" ? name : `${name}-${bits}`];
  if (bits) return [`${name === "HMAC" ? "H" : name === "RSA-PSS" ? "P" : "R"}S${bits}`];
  if (name === "ECDSA") return [`ES${namedCurve?.slice(2).replace("521", "512")}`];
  return name === "Ed25519" ? [name, "EdDSA"] : [];
}

function checkUsages(name: string, usages: string[], allowed: string[] = []): void {
  if (usages.some((usage) => !allowed.includes(usage))) reject("Syntax", `Unsupported key usage for a ${name} key`);
}

function finish(material: Material, described: KeyAlgorithm, extractable: boolean, usages: string[]): CryptoKey {
  const [type, algorithm] = [typeOf(material), { ...described }];
  if (type !== "public" && usages.length === 0) reject("Syntax", `Usages cannot be empty when importing a ${type} key.`);
  if (!("kind" in material)) Object.assign(algorithm, isDerivation(algorithm.name) ? {} : { length: 8 * material.length });
  else if (material.kind === "rsa") Object.assign(algorithm, { modulusLength: modulusBits(material), publicExponent: new Uint8Array(material.public[1]) });
  return createKey({ material, algorithm, extractable, usages });
}

/** The bits of a new secret key. */
export function secretBits(parameters: Parameters): number | undefined {
  const { name, hash } = describe(parameters);
  if (isDerivation(name)) return undefined;
  if (!ALGORITHMS[name].secret) reject("NotSupported", `${name} has no secret keys`);
  if (hash && parameters.length === undefined) return Number(hash.name.slice(4)) > 256 ? 1024 : 512;
  const bits = numberIn(parameters, "length");
  return (hash ? bits > 0 && bits % 8 === 0 : AES_BITS.includes(bits)) ? bits : reject("Operation", "Invalid key length");
}

export function generateKey(parameters: Parameters, extractable: boolean, usages: string[]): CryptoKey | Record<"publicKey" | "privateKey", CryptoKey> {
  const [algorithm, allowed] = [describe(parameters), ALGORITHMS[parameters.name]];
  if (isDerivation(algorithm.name)) reject("NotSupported", `${algorithm.name} cannot generate keys`);
  checkUsages(algorithm.name, usages, Object.values(allowed).flat());
  if (allowed.secret) return finish(randomBytes((secretBits(parameters) as number) / 8), algorithm, extractable, usages);
  const kind = kindOf(algorithm);
  const [bits, exponent] = kind === "rsa" ? [numberIn(parameters, "modulusLength"), bytesIn(parameters, "publicExponent").reduce((sum, byte) => sum * 256 + byte, 0)] : [0, 0];
  if (exponent >= 2 ** 32) reject("Operation", "The publicExponent must fit into 32 bits");
  const key = rejecting("Operation", () => native().generateKey(kind, bits, exponent, seed()));
  const only = (type: KeyType): string[] => usages.filter((usage) => allowed[type]?.includes(usage));
  return { publicKey: finish(publicPart(key), algorithm, true, only("public")), privateKey: finish(key, algorithm, extractable, only("private")) };
}

function checkFormat(format: string): asserts format is KeyFormat {
  if (!["raw", "jwk", "spki", "pkcs8"].includes(format)) fail("ERR_INVALID_ARG_VALUE", `'${format}' is not a valid KeyFormat`, TypeError);
}

function checkJwk({ use, key_ops: operations, ext, alg }: JsonWebKey, { algorithm, extractable, usages }: CryptoKey): void {
  const [signs, names] = [usages.includes("sign") || usages.includes("verify"), jwkAlgorithms(algorithm)];
  if (usages.length > 0 && use !== undefined && use !== (signs ? "sig" : "enc")) reject("Data", 'Invalid JWK "use" Parameter');
  if (operations !== undefined && new Set(operations).size !== operations.length) reject("Data", "Duplicate key operation");
  if (operations !== undefined && !(Array.isArray(operations) && usages.every((usage) => operations.includes(usage)))) reject("Data", "Key operations and usage mismatch");
  if (ext === false && extractable) reject("Data", 'JWK "ext" Parameter and extractable mismatch');
  if (alg !== undefined && names.length > 0 && !names.includes(alg)) reject("Data", 'JWK "alg" does not match the requested algorithm');
}

function readSecret(data: Uint8Array | JsonWebKey, parameters: Parameters): Uint8Array {
  if (!isBinary(data) && data.kty !== "oct") reject("Data", 'Invalid JWK "kty" Parameter');
  const secret = data instanceof Uint8Array ? data : Buffer.from(text("key.k", data.k), "base64url");
  const [{ name, length }, bits] = [parameters, 8 * secret.length];
  if (name === "HMAC" && (bits === 0 || length === 0)) reject("Data", "Zero-length key is not supported");
  if (name === "HMAC" ? Number(length ?? bits) !== bits : name.startsWith("AES") && !AES_BITS.includes(bits)) reject("Data", "Invalid key length");
  return secret;
}

function readKey(format: KeyFormat, data: Uint8Array | JsonWebKey, kind: KeyKind): Material {
  let key;
  if (!(data instanceof Uint8Array)) key = fromJwk(data, data.d !== undefined);
  else key = format === "spki" || format === "pkcs8" ? fromDer(data, format) : native().completeKey({ kind, public: [data], private: [] });
  return key.kind === kind ? key : reject("Data", "Invalid key type");
}

export function importKey(format: string, given: unknown, parameters: Parameters, extractable: boolean, usages: string[]): CryptoKey {
  checkFormat(format);
  const [algorithm, { name }] = [describe(parameters), parameters];
  const jwk = format === "jwk" ? (object("keyData", isBinary(given) ? undefined : given) as JsonWebKey) : undefined;
  const data = jwk ?? binary("keyData", given).slice();
  const type = ALGORITHMS[name].secret ? "secret" : format === "pkcs8" || jwk?.d !== undefined ? "private" : "public";
  const isSupported = format === "raw" ? !name.startsWith("RSA") : jwk ? !isDerivation(name) : type !== "secret";
  if (!isSupported) reject("NotSupported", `Unable to import ${name} key with format ${format}`);
  checkUsages(name, usages, ALGORITHMS[name][type]);
  if (isDerivation(name) && extractable) reject("Syntax", `${name} keys are not extractable`);
  const key = finish(rejecting("Data", () => (type === "secret" ? readSecret(data, parameters) : readKey(format, data, kindOf(algorithm)))), algorithm, extractable, usages);
  if (jwk) checkJwk(jwk, key);
  return key;
}

export function exportKey(format: string, key: unknown): ArrayBuffer | JsonWebKey {
  checkFormat(format);
  const { material, algorithm, extractable, usages } = slotsOf(key);
  if (!extractable) reject("InvalidAccess", "key is not extractable");
  if (format === "jwk") {
    const [alg] = algorithm.namedCurve ? [] : jwkAlgorithms(algorithm);
    return { key_ops: [...usages], ext: true, ...(alg && { alg }), ...("kind" in material ? toJwk(material) : { kty: "oct", k: toBuffer(material).toString("base64url") }) };
  }
  const type = typeOf(material);
  const refuse = (): never => reject("InvalidAccess", `Unable to export a ${format} ${algorithm.name} ${type} key`);
  if (!("kind" in material)) return format === "raw" ? toBuffer(material).buffer : refuse();
  if ((format === "pkcs8") !== (type === "private") || (format === "raw" && material.kind === "rsa")) refuse();
  return toBuffer(format === "raw" ? material.public[0] : native().encodeKey(format, material)).buffer;
}
