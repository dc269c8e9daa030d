// Loads the polyfills of FormatJS and their data. They see an `Intl` of their own, with only each other.

import { readLocale, readText, table } from "./archive.ts";

export type Options = Record<string, unknown>;
export type Formatter = Record<string, (...args: unknown[]) => unknown> & { resolvedOptions(): Options };
export type Polyfill = (new (locale: unknown, options?: Options) => Formatter) & { __addLocaleData(entry: { locale: string; data: object }): void };

/** The classes that each one uses with its own locale. */
const DEPENDENCIES: Record<string, string[] | undefined> = { RelativeTimeFormat: ["NumberFormat", "PluralRules"] };
/** Such a tag is canonical if it has data. */
const SIMPLE_TAG = /^[a-z]{2,3}(-[A-Z][a-z]{3})?(-[A-Z]{2})?$/;

const scope = { Intl: { getCanonicalLocales } as Record<string, unknown> };
const modules = new Map<string, unknown>();
const added = new Set<string>();

type Matcher = { ResolveLocale(available: unknown, requested: unknown, options: Options, ...rest: unknown[]): unknown };

/** The best fit would depend on which locales are loaded. */
function withLookup(matcher: Matcher): object {
  return {
    ...matcher,
    ResolveLocale: (available: unknown, requested: unknown, options: Options, ...rest: unknown[]) => matcher.ResolveLocale(available, requested, { ...options, localeMatcher: "lookup" }, ...rest),
    match: ([tag]: string[], available: string[], fallback: string) => lookUp(tag, Object.fromEntries(available.map((one) => [one, true]))) ?? fallback,
  };
}

export function load<T>(name: string): T {
  if (!modules.has(name)) {
    const module = { exports: {} };
    const require = (specifier: string): unknown => load(specifier.replace("@formatjs/intl-", ""));
    new Function("module", "require", "globalThis", "Intl", readText(table("code")[name]))(module, require, scope, scope.Intl);
    modules.set(name, name === "localematcher" ? withLookup(module.exports as Matcher) : module.exports);
  }
  return modules.get(name) as T;
}

export function polyfill(name: string): Polyfill {
  const exports = load<Record<string, Polyfill>>(name.toLowerCase());
  return (scope.Intl[name] = exports[name] ?? exports.default);
}

export function listOf(locales: unknown): unknown[] {
  if (locales === undefined) return [];
  const isOne = typeof locales === "string" || Object.prototype.toString.call(locales) === "[object Intl.Locale]";
  return isOne ? [String(locales)] : Array.from(locales as unknown[]);
}

export function getCanonicalLocales(locales: unknown): string[] {
  const tags = listOf(locales);
  if (tags.every((tag) => typeof tag === "string" && SIMPLE_TAG.test(tag) && tag in table("locales"))) return [...new Set(tags as string[])];
  return load<typeof Intl>("getcanonicallocales").getCanonicalLocales(tags as string[]);
}

/** The longest prefix of the tag that the table has (RFC 4647, section 3.4). */
export function lookUp(tag: string, known: object): string | undefined {
  for (let end = tag.length; end > 0; end = tag.lastIndexOf("-", end - 1)) if (tag.slice(0, end) in known) return tag.slice(0, end);
  return undefined;
}

/** @param locale A key of the table `locales`. */
export function dataOf(name: string, locale: string): Options {
  const ranges = table(name.toLowerCase());
  return readLocale(ranges[lookUp(table<string>("locales")[locale], ranges) ?? "und"]);
}

export function withLocale(name: string, locale: string): Polyfill {
  if (added.has(`${name} ${locale}`)) return polyfill(name);
  for (const dependency of DEPENDENCIES[name] ?? []) withLocale(dependency, locale);
  const data = dataOf(name, locale);
  if (name === "PluralRules") data.fn = new Function(`return ${data.fn as string}`)();
  polyfill(name).__addLocaleData({ locale, data });
  added.add(`${name} ${locale}`);
  return polyfill(name);
}
