// Chooses the locale of a formatter.

import { table } from "./archive.ts";
import { getCanonicalLocales, lookUp } from "./polyfills.ts";

/** `tag` has the request's extensions, and `base` is its prefix that has data. */
export type Locale = { tag: string; base: string };

const FALLBACK = "en-US";
/** Locales often come from requests. */
const WARNINGS_MAX = 20;

const warnings = new Set<string>();
let preferred: string | undefined;

export function warnOnce(text: string): void {
  if (warnings.has(text) || warnings.size >= WARNINGS_MAX) return;
  warnings.add(text);
  console.warn(`warning: ${text}`);
}

/** Node.js reads these variables when it starts. */
export function setDefaultLocale({ LC_ALL, LC_MESSAGES, LANG }: Record<string, string | undefined>): void {
  preferred = /^[a-z]{2,3}([_-][A-Z]{2})?(?=$|[.@])/.exec(LC_ALL || LC_MESSAGES || LANG || "")?.[0].replace("_", "-");
}

export function defaultLocale(): string {
  return preferred ?? FALLBACK;
}

export function supportedLocalesOf(locales: unknown): string[] {
  return getCanonicalLocales(locales).filter((tag) => lookUp(tag, table("locales")));
}

export function chooseLocale(locales: unknown): Locale {
  for (const tag of [...getCanonicalLocales(locales), defaultLocale()]) {
    const base = lookUp(tag, table("locales"));
    if (base) return { tag, base };
    if (!/^(und|default)\b/.test(tag)) warnOnce(`Intl has no data for the locale ${tag.slice(0, 40)}, and uses the next or the default one`);
  }
  return { tag: FALLBACK, base: FALLBACK };
}

/** The value of a key in the tag's Unicode extension. */
export function keyword(tag: string, key: string): string | undefined {
  const value = new RegExp(`-u(?:-\\w{2,8})*?-${key}((?:-\\w{3,8})*)(?=-|$)`).exec(tag.split("-x-")[0])?.[1];
  return value === "" ? "true" : value?.slice(1);
}
