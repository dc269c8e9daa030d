// `WebAssembly.Memory`, `Table` and `Global`: https://webassembly.github.io/spec/js-api.

import type { Limits } from "./decode.ts";
import { unsupported } from "./errors.ts";
import { toJs, toWasm } from "./functions.ts";
import type { Variable } from "./instance.ts";
import { LinearMemory, PAGES_MAX } from "./memory.ts";
import { isReference, type ValueType } from "./reader.ts";
import { ReferenceTable } from "./table.ts";

type Descriptor = Record<string, unknown>;

const TYPES = new Map<string, ValueType>([["i32", "i"], ["i64", "l"], ["f32", "f"], ["f64", "d"], ["anyfunc", "r"], ["externref", "x"]]);
const DEFAULTS: Record<ValueType, unknown> = { i: 0, l: 0n, f: 0, d: 0, r: null, x: undefined };

/** Pairs internal values with the objects that JavaScript sees. */
export class Wrappers<Inner extends object> {
  readonly #name: string;
  readonly #inner = new WeakMap<object, Inner>();
  readonly #outer = new WeakMap<Inner, object>();

  constructor(name: string) {
    this.#name = name;
  }

  bind(outer: object, inner: Inner): object {
    this.#inner.set(outer, inner);
    this.#outer.set(inner, outer);
    return outer;
  }

  wrap(inner: Inner, { prototype }: { prototype: object }): object {
    return this.#outer.get(inner) ?? this.bind(Object.create(prototype) as object, inner);
  }

  find(outer: unknown): Inner | undefined {
    return this.#inner.get(outer as object);
  }

  of(outer: unknown): Inner {
    const inner = this.find(outer);
    if (!inner) throw new TypeError(`expected a WebAssembly.${this.#name}`);
    return inner;
  }
}

export const memories = new Wrappers<LinearMemory>("Memory");
export const tables = new Wrappers<ReferenceTable>("Table");
export const globals = new Wrappers<Variable>("Global");

function unsigned(name: string, value: unknown): number {
  const number = Math.trunc(value as number) + 0;
  if (number >= 0 && number < 2 ** 32) return number;
  throw new TypeError(`${name} must be an unsigned 32-bit integer`);
}

function limitsOf({ address, initial, maximum }: Descriptor, max: number): Limits {
  if (address === "i64") unsupported("64-bit addresses");
  const limits = { minimum: unsigned("initial", initial), maximum: maximum === undefined ? undefined : unsigned("maximum", maximum) };
  if (limits.minimum > (limits.maximum ?? max) || (limits.maximum ?? 0) > max) throw new RangeError(`initial must not exceed maximum, and neither may exceed ${max}`);
  return limits;
}

function typeNamed(name: unknown): ValueType {
  const type = TYPES.get(`${name}`);
  if (!type) throw new TypeError(`${name} is not a supported type of WebAssembly`);
  return type;
}

const valueOr = (type: ValueType, value: unknown): unknown => (value === undefined ? DEFAULTS[type] : toWasm(type, value));

function grown(what: string, previous: number): number {
  if (previous < 0) throw new RangeError(`the ${what} cannot grow by that much`);
  return previous;
}

function indexIn(table: ReferenceTable, given: unknown): number {
  const index = unsigned("index", given);
  if (index >= table.size) throw new RangeError(`index ${index} is outside a table of size ${table.size}`);
  return index;
}

export class Memory {
  constructor(descriptor: Descriptor) {
    const limits = limitsOf(descriptor, PAGES_MAX);
    if (descriptor.shared) unsupported("shared memory");
    memories.bind(this, new LinearMemory(limits));
  }

  get buffer(): ArrayBuffer {
    return memories.of(this).buffer;
  }

  grow(pages: unknown): number {
    return grown("memory", memories.of(this).grow(unsigned("delta", pages)));
  }
}

export class Table {
  constructor(descriptor: Descriptor, value: unknown = undefined) {
    const type = typeNamed(descriptor.element);
    if (!isReference(type)) throw new TypeError('element must be "anyfunc" or "externref"');
    tables.bind(this, new ReferenceTable({ type, ...limitsOf(descriptor, 2 ** 32 - 1) }, valueOr(type, value)));
  }

  get length(): number {
    return tables.of(this).size;
  }

  get(index: unknown): unknown {
    const table = tables.of(this);
    return toJs(table.type, table.get(indexIn(table, index)));
  }

  set(index: unknown, ...value: unknown[]): void {
    const table = tables.of(this);
    table.set(indexIn(table, index), value.length > 0 ? toWasm(table.type, value[0]) : DEFAULTS[table.type]);
  }

  grow(count: unknown, value: unknown = undefined): number {
    const table = tables.of(this);
    return grown("table", table.grow(valueOr(table.type, value), unsigned("delta", count)));
  }
}

export class Global {
  constructor(descriptor: Descriptor, value: unknown = undefined) {
    const [isMutable, type] = [Boolean(descriptor.mutable), typeNamed(descriptor.value)];
    globals.bind(this, { type, isMutable, value: valueOr(type, value) });
  }

  get value(): unknown {
    const { type, value } = globals.of(this);
    return toJs(type, value);
  }

  set value(value: unknown) {
    const variable = globals.of(this);
    if (!variable.isMutable) throw new TypeError("the global is immutable");
    variable.value = toWasm(variable.type, value);
  }

  valueOf(): unknown {
    return this.value;
  }
}
