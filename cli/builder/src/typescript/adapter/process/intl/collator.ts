// `Intl.Collator`, on ICU4X. Comparing in a single locale needs no archive.

import { chooseLocale, defaultLocale, keyword, warnOnce } from "./locales.ts";
import { type Formatter, listOf, type Options } from "./polyfills.ts";
import { unicode } from "./unicode.ts";

/** The languages that have each collation. */
export const COLLATIONS = new Map(Object.entries({ compat: /^ar/, dict: /^si/, emoji: /^/, eor: /^/, phonebk: /^de/, phonetic: /^ln/, pinyin: /^zh/, stroke: /^zh/, trad: /^(bn|es|fi|kn|sv|vi)/, unihan: /^(ja|ko|zh)/, zhuyin: /^zh/ }));

function choice<const T extends string>(options: Options, name: string, values: T[]): T | undefined {
  const value = options[name] === undefined ? undefined : (String(options[name]) as T);
  if (value === undefined || values.includes(value)) return value;
  throw new RangeError(`Value ${value} out of range for Intl.Collator options property ${name}`);
}

export function createCollator(locales: unknown, options: Options): Formatter {
  const [api, tags] = [unicode(), listOf(locales)];
  const requested = tags.length > 1 ? chooseLocale(tags).tag : String(tags[0] ?? "default");
  // A language of five to eight letters is valid, but none is assigned.
  const tag = (/^[a-z]{5,8}$/i.test(requested) ? defaultLocale() : requested).toLowerCase();
  const [usage = "sort", sensitivity = "variant"] = [choice(options, "usage", ["sort", "search"]), choice(options, "sensitivity", ["base", "accent", "case", "variant"])];
  if (usage === "search") warnOnce('Intl.Collator has no data for the usage "search", and compares as for sorting');
  const keywords = {
    co: [options.collation, keyword(tag, "co")].map(String).find((name) => COLLATIONS.get(name)?.test(tag)),
    kf: choice(options, "caseFirst", ["upper", "lower", "false"]) ?? keyword(tag, "kf"),
    kn: options.numeric === undefined ? keyword(tag, "kn") : String(Boolean(options.numeric)),
  };
  const extension = Object.entries(keywords).map(([key, value]) => (value ? `-${key}-${value}` : "")).join("");
  const locale = tag.split(/-\w-/)[0] + (extension && `-u${extension}`);
  let resolved;
  try {
    resolved = api.resolveCollation(locale);
  } catch {
    throw new RangeError("Incorrect locale information provided");
  }
  const [{ isNumeric: numeric, caseFirst }, ignorePunctuation] = [resolved, Boolean(options.ignorePunctuation ?? resolved.ignoresPunctuation)];
  return {
    compare: (first, second) => api.compare(locale, sensitivity, ignorePunctuation, `${first}`, `${second}`),
    resolvedOptions: () => ({ locale: chooseLocale(tags).base, usage, sensitivity, ignorePunctuation, collation: keywords.co ?? "default", numeric, caseFirst: caseFirst === "off" ? "false" : caseFirst }),
  };
}
