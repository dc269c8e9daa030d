// The content of each `KeyObject` and `CryptoKey`. It is not a property, so that logging a key does not show it.

import type { Key } from "./native.ts";

export type Material = Key | Uint8Array;

export const materials = new WeakMap<object, Material>();

export function typeOf(material: Material): KeyType {
  return "kind" in material ? (material.private.length > 0 ? "private" : "public") : "secret";
}
