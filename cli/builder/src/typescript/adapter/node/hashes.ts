// The hash functions of `node:crypto`, by name.

import { md5, sha1 } from "@noble/hashes/legacy.js";
import { sha224, sha256, sha384, sha512 } from "@noble/hashes/sha2.js";
import type { CHash } from "@noble/hashes/utils.js";

export const HASHES: Record<string, CHash | undefined> = { md5, sha1, sha224, sha256, sha384, sha512 };

export function hashNamed(name: string): CHash {
  const hash = HASHES[name.toLowerCase().replace(/^rsa-|-/g, "")];
  if (!hash) throw new Error(`the hash ${name} is not supported`);
  return hash;
}
