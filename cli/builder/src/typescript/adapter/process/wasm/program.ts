// A compiled module. Its functions become JavaScript when an instance first calls them.

import { decode, type Definition } from "./decode.ts";
import type { Code } from "./functions.ts";
import { Reader } from "./reader.ts";
import { readLocals, SCOPE, translate } from "./translate.ts";

/** Takes the values of `SCOPE`. */
type Factory = (...scope: unknown[]) => Code;

/** Validating more code takes seconds. The specification allows an engine to validate a function at its first call. */
const EAGER_BYTES_MAX = 128 * 1024;

export class Program {
  readonly definition: Definition;
  readonly #translations = new Map<number, string | Factory>();

  /** `isComplete` validates every function, also of a large module. */
  constructor(bytes: Uint8Array, isComplete = false) {
    const { bodies, function: types } = (this.definition = decode(bytes));
    // The locals reveal most modules with SIMD, for which packages have an alternative.
    for (const body of bodies) readLocals(new Reader(body));
    if (!isComplete && bodies.reduce((sum, { length }) => sum + length, 0) > EAGER_BYTES_MAX) return;
    for (let index = types.length - bodies.length; index < types.length; index++) this.#translations.set(index, translate(this.definition, index));
  }

  factory(index: number): Factory {
    const translation = this.#translations.get(index) ?? translate(this.definition, index);
    const factory = typeof translation === "string" ? (new Function(...SCOPE, translation) as Factory) : translation;
    this.#translations.set(index, factory);
    return factory;
  }
}
