// `CryptoKey`.

import { fail } from "../arguments.ts";
import { type Material, materials, typeOf } from "../material.ts";

export type KeyAlgorithm = { name: string; hash?: { name: string }; length?: number; namedCurve?: string; modulusLength?: number; publicExponent?: Uint8Array };
type Slots = { material: Material; algorithm: KeyAlgorithm; extractable: boolean; usages: string[] };

/** The application sees copies, so that it cannot widen a key's usages. */
const slots = new WeakMap<object, Slots & { shown: Pick<Slots, "algorithm" | "usages"> }>();

export function slotsOf(key: unknown): NonNullable<ReturnType<typeof slots.get>> {
  return slots.get(key as object) ?? fail("ERR_INVALID_ARG_TYPE", "The key is not of type CryptoKey", TypeError);
}

export class CryptoKey {
  constructor() {
    fail("ERR_ILLEGAL_CONSTRUCTOR", "Illegal constructor", TypeError);
  }

  get type(): KeyType {
    return typeOf(slotsOf(this).material);
  }

  get extractable(): boolean {
    return slotsOf(this).extractable;
  }

  get algorithm(): KeyAlgorithm {
    return slotsOf(this).shown.algorithm;
  }

  get usages(): string[] {
    return slotsOf(this).shown.usages;
  }

  get [Symbol.toStringTag](): string {
    return "CryptoKey";
  }
}

export function createKey(given: Slots): CryptoKey {
  const [key, { algorithm, usages }] = [Object.create(CryptoKey.prototype) as CryptoKey, given];
  slots.set(key, { ...given, shown: { algorithm: { ...algorithm, ...(algorithm.hash && { hash: { ...algorithm.hash } }) }, usages: [...usages] } });
  materials.set(key, given.material);
  return key;
}
