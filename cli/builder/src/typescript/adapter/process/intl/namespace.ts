// The global `Intl`. Its classes exist in the snapshot, and forward to objects that are created in the container.

import { build } from "../../runtime/snapshot.ts";
import { table } from "./archive.ts";
import { COLLATIONS } from "./collator.ts";
import { copyOptions, formatter } from "./formatters.ts";
import { supportedLocalesOf } from "./locales.ts";
import { type Formatter, getCanonicalLocales, listOf } from "./polyfills.ts";

/** The classes with a bound method also work without `new`. */
type Shape = { methods: string; bound?: string; getters?: string };

const RANGES = { bound: "format", methods: "formatToParts formatRange formatRangeToParts resolvedOptions" };
const SHAPES: Record<string, Shape> = {
  Collator: { bound: "compare", methods: "resolvedOptions" },
  DateTimeFormat: RANGES,
  DisplayNames: { methods: "of resolvedOptions" },
  ListFormat: { methods: "format formatToParts resolvedOptions" },
  Locale: { methods: "maximize minimize toString getTextInfo getTimeZones getWeekInfo", getters: "baseName calendar caseFirst collation hourCycle language numberingSystem numeric region script" },
  NumberFormat: RANGES,
  PluralRules: { methods: "select selectRange resolvedOptions" },
  RelativeTimeFormat: { methods: "format formatToParts resolvedOptions" },
  Segmenter: { methods: "segment resolvedOptions" },
};

export function defineMethods(target: object, methods: object): void {
  for (const [name, value] of Object.entries(methods)) Object.defineProperty(target, name, { value, writable: true, configurable: true });
}

function defineClass(name: string, { methods, bound, getters }: Shape): unknown {
  const states = new WeakMap<object, { inner(): Formatter; bound?: unknown }>();
  const stateOf = (object: object): NonNullable<ReturnType<typeof states.get>> => {
    const state = states.get(object);
    if (!state) throw new TypeError(`a method of Intl.${name} was called on an incompatible receiver`);
    return state;
  };
  function Class(this: object, ...args: unknown[]): object {
    if (!new.target && !bound) throw new TypeError(`Constructor Intl.${name} requires 'new'`);
    if (!new.target) return Reflect.construct(Class, args) as object;
    const [tags, options] = [listOf(args[0]), copyOptions(args[1])];
    // A package that only creates a formatter at its top level stays in the snapshot.
    let inner = build.isRunning ? undefined : formatter(name, tags, options);
    states.set(this, { inner: () => (inner ??= formatter(name, tags, options)) });
    return this;
  }
  const defineGetter = (member: string, read: (state: ReturnType<typeof stateOf>) => unknown): void => {
    Object.defineProperty(Class.prototype, member, {
      get(this: object) {
        return read(stateOf(this));
      },
      configurable: true,
    });
  };

  for (const method of methods.split(" ")) {
    defineMethods(Class.prototype, {
      [method](...args: unknown[]): unknown {
        const result = stateOf(this).inner()[method](...args);
        return method === "maximize" || method === "minimize" ? Reflect.construct(Class, [result]) : result;
      },
    });
  }
  for (const member of getters?.split(" ") ?? []) defineGetter(member, (state) => state.inner()[member]);
  if (bound) defineGetter(bound, (state) => (state.bound ??= (first: unknown, second: unknown) => state.inner()[bound](first, second)));
  if (name === "Locale") {
    // Node.js 22 has these in place of the methods.
    for (const [member, method] of Object.entries({ textInfo: "getTextInfo", timeZones: "getTimeZones", weekInfo: "getWeekInfo" })) defineGetter(member, (state) => state.inner()[method]());
  } else defineMethods(Class, { supportedLocalesOf });
  Object.defineProperty(Class.prototype, Symbol.toStringTag, { value: `Intl.${name}`, configurable: true });
  return Object.defineProperty(Class, "name", { value: name });
}

function supportedValuesOf(key: string): string[] {
  const values = key === "calendar" ? ["gregory", "iso8601"] : key === "collation" ? COLLATIONS.keys() : table<string[]>("values")[key];
  if (!values) throw new RangeError(`Invalid key : ${key}`);
  return [...values].sort();
}

export function createIntl(): object {
  const intl = Object.defineProperty({}, Symbol.toStringTag, { value: "Intl", configurable: true });
  defineMethods(intl, { getCanonicalLocales, supportedValuesOf, ...Object.fromEntries(Object.entries(SHAPES).map(([name, shape]) => [name, defineClass(name, shape)])) });
  return intl;
}
