// Turns Node.js's TLS options into the host's settings.

import { Context, type Failure, type Session, type Settings, type Verification } from "euston:process/tls@0.1.0";
import { readFileSync } from "node:fs";
import type { SecureContextOptions } from "node:tls";
import { codedError } from "../../node/http-message.ts";
import { permitsAllSuites } from "./ciphers.ts";
import { needSockets } from "./tcp.ts";

const SYSTEM_ROOTS = "/etc/ssl/certs/ca-certificates.crt";
/** Each restricts or authenticates connections, so none can be ignored. */
export const UNSUPPORTED_OPTIONS = ["ciphers", "clientCertEngine", "crl", "ecdhCurve", "pfx", "privateKeyEngine", "pskCallback", "requestOCSP", "secureOptions", "sigalgs"];
const VERSIONS = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];
const CONTEXTS_MAX = 16;
const CODES: Record<Failure["kind"], string> = {
  "invalid-settings": "ERR_INVALID_ARG_VALUE",
  "unknown-issuer": "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
  expired: "CERT_HAS_EXPIRED",
  "not-yet-valid": "CERT_NOT_YET_VALID",
  "wrong-name": "ERR_TLS_CERT_ALTNAME_INVALID",
  "bad-certificate": "CERT_REJECTED",
  alert: "EPROTO",
  protocol: "EPROTO",
  "out-of-memory": "ENOMEM",
};

/** The members of `node:tls` that a program can change. */
export const defaults = { DEFAULT_MIN_VERSION: "TLSv1.2", DEFAULT_MAX_VERSION: "TLSv1.3" };
/** By their settings, least recently used first. */
const contexts = new Map<string, Context>();

export function tlsError(error: unknown): Error {
  const failure = (error as { payload?: Failure }).payload;
  return failure ? codedError(CODES[failure.kind], `TLS: ${failure.message}`) : (error as Error);
}

function pem(given: unknown): string {
  const parts = [given].flat().filter(Boolean) as (string | Uint8Array | { pem: unknown })[];
  return parts.map((part) => (typeof part === "object" && "pem" in part ? pem(part.pem) : `${Buffer.from(part).toString()}\n`)).join("");
}

export function systemRoots(): string {
  return readFileSync(SYSTEM_ROOTS, "utf8");
}

function defaultRoots(): string {
  const extra = process.env.NODE_EXTRA_CA_CERTS;
  return extra ? `${systemRoots()}\n${readFileSync(extra, "utf8")}` : systemRoots();
}

export class SecureContext {
  readonly #settings: Omit<Settings, "verify" | "alpn" | "roots"> & { roots?: string };

  constructor(options: SecureContextOptions = {}) {
    const unsupported = UNSUPPORTED_OPTIONS.find((name) => name !== "ciphers" && (options as Record<string, unknown>)[name]);
    if (unsupported) throw codedError("ENOTSUP", `the TLS option ${unsupported} is not supported`);
    if (options.ciphers && !permitsAllSuites(options.ciphers)) throw codedError("ENOTSUP", "the TLS option ciphers is supported only if it permits all of the node's suites: ECDHE with AES-GCM or ChaCha20");
    const method = options.secureProtocol?.replace(/(_client)?_method$/, "").replace("_", ".").replace(/^(TLS|SSLv23)$/, "");
    const range = [method || options.minVersion || defaults.DEFAULT_MIN_VERSION, method || options.maxVersion || defaults.DEFAULT_MAX_VERSION];
    const [min, max] = range.map((version) => VERSIONS.indexOf(version));
    if (min < 0 || max < Math.max(min, 2)) throw codedError("ERR_TLS_INVALID_PROTOCOL_VERSION", `the range ${range.join(" to ")} has neither TLSv1.2 nor TLSv1.3`);
    const identity = pem(options.cert) + pem(options.key);
    if (/^(-----BEGIN |Proc-Type: 4,)ENCRYPTED/m.test(identity)) throw codedError("ENOTSUP", "an encrypted TLS key is not supported; keep the decrypted key in a Secret");
    this.#settings = { roots: options.ca ? pem(options.ca) : undefined, identity, allowsTls12: min <= 2, allowsTls13: max === 3 };
  }

  connect(name: string, verify: Verification, alpn: string[]): Session {
    needSockets();
    const key = JSON.stringify([this.#settings, verify, alpn]);
    try {
      const context = contexts.get(key) ?? Context.create({ ...this.#settings, roots: this.#settings.roots ?? (verify === "nothing" ? "" : defaultRoots()), verify, alpn });
      contexts.delete(key);
      contexts.set(key, context);
      for (const [oldKey, old] of contexts) if (contexts.size > CONTEXTS_MAX && contexts.delete(oldKey)) old[Symbol.dispose]();
      return context.connect(name);
    } catch (error) {
      throw tlsError(error);
    }
  }
}
