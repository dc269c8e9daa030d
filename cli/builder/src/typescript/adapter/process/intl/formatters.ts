// Creates and caches the objects behind the classes of `Intl`. Applications create the same one for each call.

import { createCollator } from "./collator.ts";
import { createDateTimeFormat } from "./dates.ts";
import { chooseLocale } from "./locales.ts";
import { type Formatter, listOf, type Options, polyfill, withLocale } from "./polyfills.ts";
import { local } from "./zones.ts";

const CACHED_MAX = 256;
/** The words of these scripts need a dictionary. They are Thai, Lao, Myanmar, Khmer, Hiragana and Han. */
const WITHOUT_SPACES = /[\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3040-\u309f\u3400-\u9fff]/;

/** Oldest first. */
const cache = new Map<string, Formatter>();

/** With the inherited members. */
export function copyOptions(given: unknown): Options {
  if (given === null) throw new TypeError("the options must not be null");
  const options: Options = {};
  for (const name in given as Options) options[name] = (given as Options)[name];
  return options;
}

function createSegmenter(locale: string, options: Options): Formatter {
  const segmenter = new (polyfill("Segmenter"))(locale, options);
  return {
    segment(text) {
      if (options.granularity === "word" && WITHOUT_SPACES.test(`${text}`)) throw new RangeError("Intl.Segmenter has no dictionary for the words of this script");
      return segmenter.segment(text);
    },
    resolvedOptions: () => ({ ...segmenter.resolvedOptions(), locale }),
  };
}

function create(name: string, tags: unknown[], options: Options): Formatter {
  if (name === "Collator") return createCollator(tags, options);
  if (name === "Locale") return new (polyfill(name))(tags[0], options);
  const locale = chooseLocale(tags);
  if (name === "DateTimeFormat") return createDateTimeFormat(locale, options);
  return name === "Segmenter" ? createSegmenter(locale.base, options) : new (withLocale(name, locale.base))(locale.tag, options);
}

/** Whether JSON tells it from every other value. */
const isPlain = (value: unknown): boolean => value === undefined || typeof value === "string" || typeof value === "boolean" || Number.isFinite(value);

export function formatter(name: string, locales: unknown, options: Options): Formatter {
  const tags = listOf(locales);
  if (!tags.every(isPlain) || !Object.values(options).every(isPlain)) return create(name, tags, options);
  const key = JSON.stringify([name, local.zone.name, tags, options]);
  let found = cache.get(key);
  if (!found && cache.set(key, (found = create(name, tags, options))).size > CACHED_MAX) cache.delete(cache.keys().next().value as string);
  return found;
}
