// The native parts of the packages bcrypt and @node-rs/bcrypt, and the inner loop of bcryptjs.

import { bytes, type Callback, fail, join, later, nowOrLater, toBuffer } from "../crypto/arguments.ts";
import { attempt, native } from "../crypto/native.ts";
import { randomBytes } from "../crypto/random.ts";
import { task } from "./task.ts";

type Setting = { version: string; cost: number; salt: Uint8Array };
type Crypt = (key: number[], salt: number[], cost: number) => unknown;

const LETTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const [BCRYPT_DIGITS, BASE64_DIGITS] = [`./${LETTERS}`, `${LETTERS}+/`];
const [SALT_BYTES, KEY_BYTES_MAX, COST_MIN, COST_MAX, DEFAULT_COST] = [16, 72, 4, 31, 12];
const TERMINATOR = new Uint8Array(1);

const translate = (digits: string, from: string, to: string): string => Array.from(digits, (digit) => to[from.indexOf(digit)] ?? "").join("");
const encode = (data: Uint8Array): string => translate(toBuffer(data).toString("base64"), BASE64_DIGITS, BCRYPT_DIGITS);
const format = ({ version, cost, salt }: Setting): string => `$${version}$${String(cost).padStart(2, "0")}$${encode(salt)}`;
const terminated = (password: unknown): Uint8Array => join([bytes("password", password), TERMINATOR]);
const equal = (first: string, second: string): boolean => native().equal(Buffer.from(first), Buffer.from(second));

function parse(text: string): Setting | undefined {
  const [, version, cost, salt] = /^\$(2[abxy]?)\$([0+][4-9]|[12]\d|3[01])\$([./A-Za-z\d]{22})/.exec(text) ?? [];
  return salt ? { version, cost: Number(cost), salt: Buffer.from(translate(salt, BCRYPT_DIGITS, BASE64_DIGITS), "base64") } : undefined;
}

function derive(key: Uint8Array, salt: Uint8Array, cost: number): Uint8Array {
  return attempt("GenericFailure", (api) => api.bcrypt(key.length > 0 ? key.subarray(0, KEY_BYTES_MAX) : TERMINATOR, salt, cost));
}

function hash(key: Uint8Array, setting: Setting): string {
  return format(setting) + encode(derive(key, setting.salt, setting.cost).subarray(0, 23));
}

/** Whether each bundled function that looks like `_crypt` computes bcrypt. */
const verdicts = new WeakMap<Crypt, boolean>();

/** Runs the function once, at the lowest cost. The key is longer than bcrypt's limit, and has both signs of a byte. */
function isBcrypt(original: Crypt): boolean {
  if (!verdicts.has(original)) {
    const [key, salt] = [KEY_BYTES_MAX + 8, SALT_BYTES].map((length) => Array.from({ length }, (_, index) => (index * 37 + length) & 255));
    const expected = bcryptjs.crypt(key, salt, COST_MIN);
    // The function asks again, and must then run its own code.
    verdicts.set(original, false);
    try {
      const actual = original(key, salt, COST_MIN);
      verdicts.set(original, Array.isArray(actual) && `${actual}` === `${expected}`);
    } catch {
      // It is other code.
    }
  }
  return verdicts.get(original) === true;
}

/** For the key schedule `_crypt`. See build/process/passwords.mjs. */
export const bcryptjs = {
  /** The package's own code reports invalid arguments. */
  replaces([, salt, cost]: Parameters<Crypt>, original?: Crypt): boolean {
    return cost >= COST_MIN && cost <= COST_MAX && salt?.length === SALT_BYTES && (!original || isBcrypt(original));
  },
  crypt(key: number[], salt: number[], cost: number, callback?: Callback, progress?: (share: number) => void): number[] | undefined {
    return nowOrLater(callback, () => {
      progress?.(0);
      const result = derive(Uint8Array.from(key), Uint8Array.from(salt), cost);
      progress?.(1);
      return [...result];
    });
  },
};

/** As in OpenBSD: before version 2b the key's length wraps at 256, and before 2a it has no terminator. */
function hashAsOpenBsd(password: unknown, salt: string): string | undefined {
  const [setting, key] = [parse(salt), terminated(password)];
  if (!setting || setting.version > "2b") return undefined;
  return hash(setting.version === "2b" ? key : key.subarray(0, (key.length - Number(setting.version === "2")) % 256 || 1), setting);
}

const operations = {
  gen_salt: (minor: string, cost: number, salt: Uint8Array): string => format({ version: `2${minor}`, cost: Math.min(Math.max(cost & 255, 4), 31), salt }),
  encrypt(password: unknown, salt: string): string {
    const result = hashAsOpenBsd(password, salt);
    if (!result) throw new Error("Invalid salt. Salt must be in the form of: $Vers$log2(NumRounds)$saltvalue");
    return result;
  },
  compare(password: unknown, stored: string): boolean {
    const result = hashAsOpenBsd(password, stored);
    return result !== undefined && equal(result, stored);
  },
};

function withCallback(operation: (...args: never[]) => unknown): (...args: unknown[]) => void {
  return (...args) => {
    const callback = args.pop() as Callback;
    // The application may erase the password once the call has returned.
    const copies = args.map((value) => (value instanceof Uint8Array ? toBuffer(value) : value));
    later((error: unknown, result: unknown) => callback(error ?? undefined, result), () => operation(...(copies as never[])));
  };
}

export const addon = {
  ...Object.fromEntries(Object.entries(operations).flatMap(([name, operation]) => [[name, withCallback(operation)], [`${name}_sync`, operation]])),
  get_rounds(stored: string): number {
    const cost = Number(/^\$.[^$]?\$(\d+)/.exec(stored)?.[1]);
    if (!cost) throw new Error("invalid hash provided");
    return cost;
  },
};

function parseStored(stored: unknown): (Setting & { text: string }) | undefined {
  const text = toBuffer(bytes("hash", stored)).toString();
  const setting = parse(text);
  return setting && /^.{7}[./A-Za-z\d]{53}$/.test(text) && setting.version !== "2" ? { ...setting, text } : undefined;
}

function verifySync(password: unknown, given: unknown): boolean {
  const [key, stored] = [terminated(password), parseStored(given)];
  return stored !== undefined && equal(hash(key, stored).slice(7), stored.text.slice(7));
}

function newSalt(cost: number, version?: string): string {
  if (!/^2[abxy]$/.test((version ??= "2b"))) fail("InvalidArg", `${version} is not a valid version`);
  return format({ version, cost, salt: randomBytes(SALT_BYTES) });
}

function nodeRs(genSaltSync: typeof newSalt, hashSync: (...args: never[]) => string): object {
  return { DEFAULT_COST, genSaltSync, hashSync, verifySync, genSalt: task(genSaltSync), hash: task(hashSync), verify: task(verifySync) };
}

/** Version 1 pads its salts, and takes a given one as raw bytes. */
export const nodeRs1 = nodeRs(
  (cost, version) => `${newSalt(cost, version)}==`,
  (password: unknown, cost?: number, given?: unknown) => {
    const salt = given == null ? randomBytes(SALT_BYTES) : join([bytes("salt", given), new Uint8Array(SALT_BYTES)]).subarray(0, SALT_BYTES);
    return hash(terminated(password), { version: "2b", cost: cost ?? DEFAULT_COST, salt });
  },
);

export const nodeRs2 = {
  ...nodeRs(newSalt, (password: unknown, cost?: number, salt?: string | Uint8Array, version?: string, rejectsLong?: boolean) => {
    const key = terminated(password);
    if (rejectsLong && key.length - 1 > KEY_BYTES_MAX) fail("InvalidArg", "the password has more than 72 bytes");
    if (typeof salt !== "string") return hash(key, { version: version ?? "2b", cost: cost ?? DEFAULT_COST, salt: salt ?? randomBytes(SALT_BYTES) });
    const setting = parse(salt);
    return setting && format(setting) === salt && /[aby]/.test(setting.version) ? hash(key, setting) : fail("InvalidArg", "the encoded salt is invalid");
  }),
  BCRYPT_API_VERSION: 2,
  parseOptions(stored: unknown): object {
    const { version, cost } = parseStored(stored) ?? fail("InvalidArg", "the hash is invalid");
    return { version, cost };
  },
};
