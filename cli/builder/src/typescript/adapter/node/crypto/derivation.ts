// PBKDF2, HKDF and scrypt. Each function checks its arguments and returns the work.

import { bytes, fail, integer, later, outOfRange, text, toBuffer } from "./arguments.ts";
import { digest, hashNamed } from "./digests.ts";
import { secretOf } from "./keys.ts";
import { attempt, EMPTY } from "./native.ts";

const FAILED = "ERR_CRYPTO_OPERATION_FAILED";

function pbkdf2(...[password, salt, iterations, length, name]: unknown[]): () => Buffer {
  text("digest", name);
  const args = [bytes("password", password), bytes("salt", salt), integer("iterations", iterations, 1), integer("keylen", length)] as const;
  const hash = hashNamed(name as string);
  return () => toBuffer(attempt(FAILED, (api) => api.pbkdf2(hash, ...args)));
}

function hkdf(...[name, key, salt, info, length]: unknown[]): () => ArrayBuffer {
  text("digest", name);
  const args = [secretOf("ikm", key), bytes("salt", salt), bytes("info", info), integer("length", length)] as const;
  if (args[2].length > 1024) outOfRange("info", "at most 1024 bytes", args[2].length);
  const hash = hashNamed(name as string);
  if (args[3] > 255 * digest(hash, EMPTY).length) fail("ERR_CRYPTO_INVALID_KEYLEN", "Invalid key length", RangeError);
  return () => toBuffer(attempt(FAILED, (api) => api.hkdf(hash, ...args))).buffer;
}

function scrypt(...[password, salt, keylen, given]: unknown[]): () => Buffer {
  const [inputs, length, options] = [[bytes("password", password), bytes("salt", salt)] as const, integer("keylen", keylen), (given ?? {}) as Record<string, unknown>];
  const option = (name: string, alias: string): number => {
    if (options[name] !== undefined && options[alias] !== undefined) fail("ERR_CRYPTO_SCRYPT_INVALID_PARAMETER", "Invalid scrypt parameter");
    return integer(name, options[name] ?? options[alias] ?? 0, 0, 2 ** 32 - 1);
  };
  const [n, r, p] = [option("N", "cost") || 16_384, option("r", "blockSize") || 8, option("p", "parallelization") || 1];
  const bytesMax = integer("maxmem", options.maxmem ?? 0, 0, Number.MAX_SAFE_INTEGER) || 32 << 20;
  if (n < 2 || (n & (n - 1)) !== 0) fail("ERR_CRYPTO_INVALID_SCRYPT_PARAMS", "Invalid scrypt params", RangeError);
  if (n >= 2 ** (16 * r) || 128 * r * (n + 2 + p) > bytesMax) fail("ERR_CRYPTO_INVALID_SCRYPT_PARAMS", "Invalid scrypt params: memory limit exceeded", RangeError);
  return () => toBuffer(attempt(FAILED, (api) => api.scrypt(...inputs, 31 - Math.clz32(n), r, p, length)));
}

export default Object.fromEntries(
  Object.entries({ pbkdf2, hkdf, scrypt }).flatMap(([name, prepare]) => [
    [name, (...args: unknown[]): unknown => later(typeof args.at(-1) === "function" ? args.pop() : undefined, prepare(...args))],
    [`${name}Sync`, (...args: unknown[]) => prepare(...args)()],
  ]),
);
