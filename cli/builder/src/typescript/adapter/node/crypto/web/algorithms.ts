// The algorithms of Web Crypto, and the conversion of their parameters.

import { binary, fail } from "../arguments.ts";

export type Parameters = { name: string; [member: string]: unknown };
type Usages = Partial<Record<KeyType, string[]>>;

const DERIVE = ["deriveKey", "deriveBits"];
const SIGNATURE = { private: ["sign"], public: ["verify"] };
const AGREEMENT = { private: DERIVE, public: [] };
const CIPHER = { secret: ["encrypt", "decrypt", "wrapKey", "unwrapKey"] };
/** What each type of key may be used for. */
export const ALGORITHMS: Record<string, Usages> = {
  HMAC: { secret: ["sign", "verify"] },
  "AES-GCM": CIPHER,
  "AES-CBC": CIPHER,
  "AES-CTR": CIPHER,
  "AES-KW": { secret: ["wrapKey", "unwrapKey"] },
  HKDF: { secret: DERIVE },
  PBKDF2: { secret: DERIVE },
  "RSASSA-PKCS1-v1_5": SIGNATURE,
  "RSA-PSS": SIGNATURE,
  "RSA-OAEP": { private: ["decrypt", "unwrapKey"], public: ["encrypt", "wrapKey"] },
  ECDSA: SIGNATURE,
  Ed25519: SIGNATURE,
  ECDH: AGREEMENT,
  X25519: AGREEMENT,
};
const KNOWN = new Map(Object.entries(ALGORITHMS).map(([name, usages]) => [name.toUpperCase(), { name, usages: Object.values(usages).flat() }]));
const USAGES = new Set([...KNOWN.values()].flatMap(({ usages }) => usages));

export function reject(kind: "Data" | "InvalidAccess" | "NotSupported" | "Operation" | "Syntax", message: string): never {
  // The engine's DOMException has no stack.
  const { stack } = new Error(message);
  throw Object.defineProperty(new DOMException(message, `${kind}Error`), "stack", { value: `${kind}${stack}`, writable: true, configurable: true });
}

export function rejecting<T>(kind: "Data" | "Operation", work: () => T): T {
  try {
    return work();
  } catch (error) {
    if (error instanceof DOMException) throw error;
    reject(kind, (error as Error).message);
  }
}

export function required(parameters: object, member: string): unknown {
  const value: unknown = Reflect.get(parameters, member);
  return value === undefined ? fail("ERR_MISSING_OPTION", `The algorithm needs the member '${member}'`, TypeError) : value;
}

export function bytesIn(parameters: Parameters, member: string): Uint8Array {
  return binary(`algorithm.${member}`, required(parameters, member));
}

export function numberIn(parameters: object, member: string): number {
  const value = Math.trunc(Number(required(parameters, member)));
  return value >= 0 && value < 2 ** 32 ? value : fail("ERR_OUT_OF_RANGE", `'${member}' is outside the expected range`, TypeError);
}

function nameOf(algorithm: unknown): string {
  return String(typeof algorithm === "object" && algorithm !== null ? required(algorithm, "name") : algorithm).toUpperCase();
}

export function normalize(algorithm: unknown, usage?: string): Parameters {
  const known = KNOWN.get(nameOf(algorithm));
  if (!known || (usage && !known.usages.includes(usage))) reject("NotSupported", `Unrecognized algorithm name: ${nameOf(algorithm)}`);
  return Object.create(typeof algorithm === "object" ? algorithm : null, { name: { value: known.name } }) as Parameters;
}

export function hashName(algorithm: unknown): string {
  const name = nameOf(algorithm);
  return ["SHA-1", "SHA-256", "SHA-384", "SHA-512"].includes(name) ? name : reject("NotSupported", `Unrecognized algorithm name: ${name}`);
}

export function usagesIn(given: unknown): string[] {
  if (typeof given !== "object" || given === null || !(Symbol.iterator in given)) fail("ERR_INVALID_ARG_TYPE", "The usages are not a sequence", TypeError);
  return [...new Set(given as string[])].map((usage) => (USAGES.has(usage) ? usage : fail("ERR_INVALID_ARG_VALUE", `'${usage}' is not a valid KeyUsage`, TypeError)));
}
