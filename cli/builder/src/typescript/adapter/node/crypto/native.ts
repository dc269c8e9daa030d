// The compiled cryptography. ../../components/components.wit describes it.

import * as component from "euston:components/crypto@0.1.0";
import { guard } from "../../runtime/components.ts";

export type { Aead, Argon2Options, Hash, Hasher, Key, KeyFormat, KeyKind, Scheme } from "euston:components/crypto@0.1.0";

export const native = guard(component, "cryptography");
export const EMPTY = new Uint8Array();

/** For one operation. */
export function seed(): Uint8Array {
  return crypto.getRandomValues(new Uint8Array(32));
}

/** Gives an error of the component the code that it has in Node.js. */
export function attempt<T>(code: string, operation: (api: typeof component) => T): T {
  try {
    return operation(native());
  } catch (error) {
    const { payload } = error as { payload?: unknown };
    throw typeof payload === "string" ? Object.assign(new Error(payload), { code }) : error;
  }
}
