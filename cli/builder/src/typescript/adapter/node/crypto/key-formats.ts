// Public and private keys as DER, PEM (RFC 7468) and JWK (RFC 7518, RFC 8037).

import { fail, join, text, toBuffer, unsupported, wrongValue } from "./arguments.ts";
import { spkiOf } from "./der.ts";
import { attempt, type Key, type KeyFormat, type KeyKind } from "./native.ts";

export type Format = KeyFormat | "certificate" | "encrypted";
type Curve = { kind: KeyKind; name: string; jwk: string; bytes: number };

export const CURVES: Curve[] = [
  { kind: "p256", name: "prime256v1", jwk: "P-256", bytes: 32 },
  { kind: "secp256k1", name: "secp256k1", jwk: "secp256k1", bytes: 32 },
  { kind: "p384", name: "secp384r1", jwk: "P-384", bytes: 48 },
  { kind: "p521", name: "secp521r1", jwk: "P-521", bytes: 66 },
];
/** Node.js takes the first label of this list that the text has. */
const LABELS = new Map<Format, string>([
  ["spki", "PUBLIC KEY"],
  ["pkcs1-public", "RSA PUBLIC KEY"],
  ["certificate", "CERTIFICATE"],
  ["pkcs8", "PRIVATE KEY"],
  ["encrypted", "ENCRYPTED PRIVATE KEY"],
  ["pkcs1-private", "RSA PRIVATE KEY"],
  ["sec1", "EC PRIVATE KEY"],
]);
const RSA_MEMBERS = ["n", "e", "d", "p", "q", "dp", "dq", "qi"] as const;
const UNCOMPRESSED = Uint8Array.of(4);

export function curveOf(key: Key): Curve | undefined {
  return CURVES.find(({ kind }) => kind === key.kind);
}

export function curveNamed(wanted: string): Curve {
  return CURVES.find(({ name, jwk }) => wanted === name || wanted === jwk) ?? fail("ERR_CRYPTO_INVALID_CURVE", `Invalid EC curve name: ${wanted}`, TypeError);
}

export function publicPart(key: Key): Key {
  return { ...key, private: [] };
}

export function modulusBits({ public: [n] }: Key): number {
  return 8 * n.length + 24 - Math.clz32(n[0]);
}

/** With leading zeros added or removed. A number that is too large keeps its length. */
export function resized(number: Uint8Array, length: number): Uint8Array {
  const excess = number.length - length;
  return excess <= 0 ? join([new Uint8Array(-excess), number]) : number.subarray(number.subarray(0, excess).some(Boolean) ? 0 : excess);
}

export function fromDer(der: Uint8Array, format: Format, passphrase?: Uint8Array): Key {
  if (format === "certificate") return fromDer(spkiOf(der), "spki");
  if (format !== "encrypted") return attempt("ERR_OSSL_UNSUPPORTED", (api) => api.decodeKey(format, der));
  if (!passphrase) fail("ERR_MISSING_PASSPHRASE", "Passphrase required for encrypted key", TypeError);
  return fromDer(attempt("ERR_OSSL_BAD_DECRYPT", (api) => api.decryptPkcs8(der, passphrase)), "pkcs8");
}

export function fromPem(pem: string, onlyPrivate: boolean, passphrase?: Uint8Array): Key {
  for (const [format, label] of LABELS) {
    const begin = `-----BEGIN ${label}-----`;
    const start = pem.indexOf(begin);
    const end = pem.indexOf(`-----END ${label}-----`, start);
    if (start < 0 || end < 0 || (onlyPrivate && !label.includes("PRIVATE"))) continue;
    const body = pem.slice(start + begin.length, end);
    if (body.includes("Proc-Type:")) unsupported("encrypted keys other than PKCS #8");
    if (/[^A-Za-z\d+/=\s]/.test(body)) fail("ERR_OSSL_UNSUPPORTED", `the PEM block ${label} is damaged`);
    return fromDer(Buffer.from(body.replace(/\s/g, ""), "base64"), format, passphrase);
  }
  fail("ERR_OSSL_UNSUPPORTED", `the text has no ${onlyPrivate ? "private " : ""}key in PEM format`);
}

export function toPem(der: Uint8Array, format: Format): string {
  return `-----BEGIN ${LABELS.get(format)}-----\n${toBuffer(der).toString("base64").replace(/.{1,64}/g, "$&\n")}-----END ${LABELS.get(format)}-----\n`;
}

export function fromJwk(jwk: JsonWebKey, isPrivate: boolean): Key {
  const member = (name: keyof JsonWebKey): Uint8Array => Buffer.from(text(`key.${name}`, jwk[name]), "base64url");
  const complete = (key: Key): Key => attempt("ERR_CRYPTO_INVALID_JWK", (api) => api.completeKey(key));
  if (jwk.kty === "RSA") return complete({ kind: "rsa", public: RSA_MEMBERS.slice(0, 2).map(member), private: isPrivate ? RSA_MEMBERS.slice(2).map(member) : [] });
  if (jwk.kty === "OKP") {
    const kind = jwk.crv === "Ed25519" ? "ed25519" : jwk.crv === "X25519" ? "x25519" : unsupported(`the curve ${jwk.crv}`);
    return complete({ kind, public: [member("x")], private: isPrivate ? [member("d")] : [] });
  }
  if (jwk.kty !== "EC") wrongValue("key.kty", jwk.kty);
  const { kind, bytes } = CURVES.find((curve) => curve.jwk === jwk.crv) ?? wrongValue("key.crv", jwk.crv);
  return complete({ kind, public: [join([UNCOMPRESSED, resized(member("x"), bytes), resized(member("y"), bytes)])], private: isPrivate ? [resized(member("d"), bytes)] : [] });
}

export function toJwk(key: Key): JsonWebKey {
  const named = (names: readonly string[], parts: Uint8Array[]): object => Object.fromEntries([...parts, ...key.private].map((part, index) => [names[index], toBuffer(part).toString("base64url")]));
  const [curve, point] = [curveOf(key), key.public[0]];
  if (key.kind === "rsa") return { kty: "RSA", ...named(RSA_MEMBERS, key.public) };
  if (curve) return { kty: "EC", ...named(["x", "y", "d"], [point.subarray(1, -curve.bytes), point.subarray(-curve.bytes)]), crv: curve.jwk };
  return { crv: key.kind === "ed25519" ? "Ed25519" : "X25519", ...named(["x", "d"], key.public), kty: "OKP" };
}
