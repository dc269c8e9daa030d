// Reads and writes the public part of RSA and elliptic-curve keys: PEM (RFC 7468), SPKI and certificates (RFC 5280), PKCS #1
// (RFC 8017), PKCS #8 (RFC 5958), SEC 1 (RFC 5915) and JWK (RFC 7518).

import { DER } from "@noble/curves/abstract/der.js";
import { bytesToHex, bytesToNumberBE, numberToVarBytesBE } from "@noble/curves/utils.js";

const CURVES = [
  { name: "prime256v1", jwk: "P-256", oid: "2a8648ce3d030107", bytes: 32 },
  { name: "secp384r1", jwk: "P-384", oid: "2b81040022", bytes: 48 },
  { name: "secp521r1", jwk: "P-521", oid: "2b81040023", bytes: 66 },
] as const;
const [RSA_OID, EC_OID] = ["2a864886f70d010101", "2a8648ce3d0201"];
const [INTEGER, BIT_STRING, OCTET_STRING, NULL, OID, SEQUENCE, TAGGED_0, TAGGED_1] = [2, 3, 4, 5, 6, 0x30, 0xa0, 0xa1];
const UNCOMPRESSED = 4;
/** These bound the time of a verification. */
const [MODULUS_BITS_MAX, EXPONENT_BITS_MAX] = [16_384n, 64n];
const UNSUPPORTED = "only RSA keys, and uncompressed EC keys on P-256, P-384 or P-521, are supported";
/** Node.js takes the first label of this list that the text has. */
const PEM_LABELS = [
  ["PUBLIC KEY", "spki"],
  ["RSA PUBLIC KEY", "pkcs1"],
  ["CERTIFICATE", "certificate"],
  ["PRIVATE KEY", "pkcs8"],
  ["RSA PRIVATE KEY", "pkcs1"],
  ["EC PRIVATE KEY", "sec1"],
];

type Curve = (typeof CURVES)[number];
export type RsaKey = { type: "rsa"; n: bigint; e: bigint };
export type EcKey = { type: "ec"; curve: Curve; point: Uint8Array };
export type PublicKey = RsaKey | EcKey;
export type Parsed = { key: PublicKey; isPrivate: boolean };

export function content(tag: number, element: Uint8Array = new Uint8Array()): Uint8Array {
  return DER._tlv.decode(tag, element).v;
}

/** The members of a sequence. Each starts at its tag. */
export function members(sequence: Uint8Array): Uint8Array[] {
  const found = [];
  for (let rest = content(SEQUENCE, sequence); rest.length > 0; rest = DER._tlv.decode(rest[0], rest).l) found.push(rest);
  return found;
}

function bits(element: Uint8Array): Uint8Array {
  const bytes = content(BIT_STRING, element);
  if (bytes[0] !== 0) throw new Error("the key is not a whole number of bytes");
  return bytes.subarray(1);
}

function rsaKey(modulus: Uint8Array, exponent: Uint8Array): RsaKey {
  const [n, e] = [modulus, exponent].map((bytes) => bytesToNumberBE(bytes));
  if (e < 3n || e >= n || n >> MODULUS_BITS_MAX || e >> EXPONENT_BITS_MAX) throw new Error("the RSA key's modulus or exponent is out of range");
  return { type: "rsa", n, e };
}

function ecKey(curve: Curve | undefined, point: Uint8Array): EcKey {
  if (!curve || point[0] !== UNCOMPRESSED || point.length !== 1 + 2 * curve.bytes) throw new Error(UNSUPPORTED);
  return { type: "ec", curve, point: Uint8Array.from(point) };
}

function namedCurve(element: Uint8Array): Curve | undefined {
  return CURVES.find(({ oid }) => oid === bytesToHex(content(OID, element)));
}

function algorithmOf(identifier: Uint8Array): Curve | "rsa" {
  const [algorithm, parameters] = members(identifier);
  const oid = bytesToHex(content(OID, algorithm));
  const found = oid === RSA_OID ? "rsa" : oid === EC_OID && namedCurve(parameters);
  if (!found) throw new Error(UNSUPPORTED);
  return found;
}

function fromSec1(fields: Uint8Array[], curve?: Curve): Parsed {
  const tagged = (tag: number): Uint8Array => content(tag, fields.find(([own]) => own === tag));
  return { key: ecKey(curve ?? namedCurve(tagged(TAGGED_0)), bits(tagged(TAGGED_1))), isPrivate: true };
}

export function fromDer(der: Uint8Array, type: string | undefined): Parsed {
  const fields = members(der);
  switch (type) {
    case "spki": {
      const [algorithm, bytes] = [algorithmOf(fields[0]), bits(fields[1])];
      return { key: algorithm === "rsa" ? fromDer(bytes, "pkcs1").key : ecKey(algorithm, bytes), isPrivate: false };
    }
    case "pkcs1": {
      const isPrivate = fields.length > 2;
      const [modulus, exponent] = fields.slice(isPrivate ? 1 : 0);
      return { key: rsaKey(content(INTEGER, modulus), content(INTEGER, exponent)), isPrivate };
    }
    case "certificate": {
      const signed = members(fields[0]);
      return fromDer(signed[signed[0]?.[0] === TAGGED_0 ? 6 : 5], "spki");
    }
    case "pkcs8": {
      const [algorithm, bytes] = [algorithmOf(fields[1]), content(OCTET_STRING, fields[2])];
      return algorithm === "rsa" ? fromDer(bytes, "pkcs1") : fromSec1(members(bytes), algorithm);
    }
    case "sec1":
      return fromSec1(fields);
    default:
      throw new TypeError(`the key type ${type} is invalid`);
  }
}

export function fromPem(text: string, onlyPrivate: boolean): Parsed {
  for (const [label, type] of PEM_LABELS) {
    if (onlyPrivate && !label.includes("PRIVATE")) continue;
    const [body, after] = text.split(`-----BEGIN ${label}-----`, 2)[1]?.split(`-----END ${label}-----`, 2) ?? [];
    if (body === undefined) continue;
    if (after === undefined || /[^A-Za-z\d+/=\s]/.test(body)) throw new Error(`the PEM block ${label} is damaged or encrypted`);
    return fromDer(Buffer.from(body.replace(/\s/g, ""), "base64"), type);
  }
  throw new Error(`the text has no supported ${onlyPrivate ? "private " : ""}key in PEM format`);
}

export function fromJwk({ kty, crv, n, e, x, y, d }: JsonWebKey): Parsed {
  const decode = (text = ""): Buffer => Buffer.from(text, "base64url");
  const curve = CURVES.find(({ jwk }) => kty === "EC" && jwk === crv);
  const key = kty === "RSA" ? rsaKey(decode(n), decode(e)) : ecKey(curve, Uint8Array.from([UNCOMPRESSED, ...decode(x), ...decode(y)]));
  return { key, isPrivate: d !== undefined };
}

export function toJwk(key: PublicKey): JsonWebKey {
  const encode = (bytes: Uint8Array): string => Buffer.from(bytes).toString("base64url");
  if (key.type === "rsa") return { kty: "RSA", n: encode(numberToVarBytesBE(key.n)), e: encode(numberToVarBytesBE(key.e)) };
  const { point, curve } = key;
  return { kty: "EC", x: encode(point.subarray(1, -curve.bytes)), y: encode(point.subarray(-curve.bytes)), crv: curve.jwk };
}

export function toDer(key: PublicKey, type: string | undefined): Buffer {
  const { encode } = DER._tlv;
  const [algorithm, value] =
    key.type === "rsa"
      ? [encode(OID, RSA_OID) + encode(NULL, ""), encode(SEQUENCE, [key.n, key.e].map((number) => encode(INTEGER, DER._int.encode(number))).join(""))]
      : [encode(OID, EC_OID) + encode(OID, key.curve.oid), bytesToHex(key.point)];
  if (type === "pkcs1" && key.type === "rsa") return Buffer.from(value, "hex");
  if (type !== "spki") throw new TypeError(`the key cannot be exported with the type ${type}`);
  return Buffer.from(encode(SEQUENCE, encode(SEQUENCE, algorithm) + encode(BIT_STRING, `00${value}`)), "hex");
}

export function toPem(key: PublicKey, type: string | undefined): string {
  const label = type === "pkcs1" ? "RSA PUBLIC KEY" : "PUBLIC KEY";
  return `-----BEGIN ${label}-----\n${toDer(key, type).toString("base64").replace(/.{1,64}/g, "$&\n")}-----END ${label}-----\n`;
}
