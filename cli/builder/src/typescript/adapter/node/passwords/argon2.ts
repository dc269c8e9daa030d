// The native parts of the packages argon2 and @node-rs/argon2.

import { bytes, type Callback, fail, integer, later, toBuffer } from "../crypto/arguments.ts";
import { attempt, EMPTY, native } from "../crypto/native.ts";
import { randomBytes } from "../crypto/random.ts";
import { task } from "./task.ts";

type Costs = { memoryCost: number; timeCost: number; parallelism: number; version: number; secret?: Uint8Array; associatedData?: Uint8Array };
type Options = Costs & { type: number; hashLength: number };
type Request = Options & { password: Uint8Array; salt: Uint8Array; data: Uint8Array; m: number; t: number; p: number };
/** Its `version` is an index of VERSIONS. */
type NodeRsOptions = Costs & { algorithm: number; outputLen: number; salt: Uint8Array };

const NAMES = ["argon2d", "argon2i", "argon2id"];
const VERSIONS = [0x10, 0x13];
const UINT32_MAX = 2 ** 32 - 1;

function derive(password: unknown, salt: unknown, options: Options): Buffer {
  const names = ["type", "version", "memoryCost", "timeCost", "parallelism", "hashLength"] as const;
  const [kind, version, memoryKib, passes, lanes, length] = names.map((name) => integer(name, Number(options[name]), 0, UINT32_MAX));
  const [secret, data] = [bytes("secret", options.secret ?? EMPTY), bytes("associatedData", options.associatedData ?? EMPTY)];
  return toBuffer(attempt("InvalidArg", (api) => api.argon2(bytes("password", password), bytes("salt", salt), { kind, version, memoryKib, passes, lanes, length, secret, data })));
}

export const addon = {
  /** Releases before 0.40 pass four arguments. */
  hash(...args: [Request] | [Uint8Array, Uint8Array, Options, Callback]): Promise<Buffer> | undefined {
    if (args.length === 4) return later(args[3], () => derive(args[0], args[1], args[2]));
    const [{ password, salt, data, m, t, p, ...rest }] = args;
    return task(derive)(password, salt, { ...rest, associatedData: data, memoryCost: m, timeCost: t, parallelism: p });
  },
  limits: { hashLength: { min: 4, max: UINT32_MAX }, memoryCost: { min: 8, max: UINT32_MAX }, timeCost: { min: 1, max: UINT32_MAX }, parallelism: { min: 1, max: 2 ** 24 - 1 } },
  types: Object.fromEntries(NAMES.map((name, index) => [name, index])),
  names: { ...NAMES },
  version: VERSIONS[1],
};

function withDefaults(given?: Partial<NodeRsOptions> | null): NodeRsOptions {
  const { algorithm = 2, version = 1, memoryCost = 19_456, timeCost = 2, parallelism = 1, outputLen = 32, salt = randomBytes(16), secret } = given ?? {};
  return { algorithm, version, memoryCost, timeCost, parallelism, outputLen, salt, secret };
}

function deriveAsNodeRs(password: unknown, options: NodeRsOptions): Buffer {
  return derive(password, options.salt, { ...options, type: options.algorithm, version: VERSIONS[options.version], hashLength: options.outputLen });
}

/** Reads the PHC string format. */
function parse(stored: unknown): NodeRsOptions & { hash: Uint8Array } {
  const [, name, version = "16", list = "", ...encoded] = /^\$(argon2(?:id|i|d))(?:\$v=(16|19))?\$([^$]+)\$([A-Za-z\d+/]+)\$([A-Za-z\d+/]+)$/.exec(toBuffer(bytes("hash", stored)).toString()) ?? [];
  const { m, t, p, data = "" } = Object.fromEntries(list.split(",").map((pair) => pair.split("="))) as Record<string, string>;
  const [memoryCost, timeCost, parallelism] = [m, t, p].map((digits) => (/^\d+$/.test(digits) ? Number(digits) : fail("InvalidArg", "Decoding failed")));
  const [salt, hash, associatedData] = [...encoded, data].map((text) => Buffer.from(text, "base64"));
  return { algorithm: NAMES.indexOf(name), version: VERSIONS.indexOf(Number(version)), memoryCost, timeCost, parallelism, outputLen: hash.length, salt, hash, associatedData };
}

const hashRawSync = (password: unknown, options?: NodeRsOptions): Buffer => deriveAsNodeRs(password, withDefaults(options));

function hashSync(password: unknown, given?: NodeRsOptions): string {
  const options = withDefaults(given);
  const [hash, salt] = [deriveAsNodeRs(password, options), bytes("salt", options.salt)].map((data) => toBuffer(data).toString("base64").replaceAll("=", ""));
  return `$${NAMES[options.algorithm]}$v=${VERSIONS[options.version]}$m=${options.memoryCost},t=${options.timeCost},p=${options.parallelism}$${salt}$${hash}`;
}

function verifySync(stored: unknown, password: unknown, options?: NodeRsOptions): boolean {
  const parsed = parse(stored);
  return native().equal(deriveAsNodeRs(password, { ...parsed, secret: options?.secret }), parsed.hash);
}

export const nodeRs = {
  Algorithm: { Argon2d: 0, Argon2i: 1, Argon2id: 2 },
  Version: { V0x10: 0, V0x13: 1 },
  hashSync,
  hashRawSync,
  verifySync,
  hash: task(hashSync),
  hashRaw: task(hashRawSync),
  verify: task(verifySync),
  parseOptions(stored: unknown): object {
    const { algorithm, version, memoryCost, timeCost, parallelism, outputLen, salt } = parse(stored);
    return { algorithm, version, memoryCost, timeCost, parallelism, outputLen, saltLen: salt.length };
  },
};
