// The methods of strings, numbers, dates and arrays that depend on a locale or on Unicode's data.

import { withDefaultFields } from "./dates.ts";
import { copyOptions, formatter } from "./formatters.ts";
import { defaultLocale } from "./locales.ts";
import { defineMethods } from "./namespace.ts";
import { type Formatter, listOf } from "./polyfills.ts";
import { unicode } from "./unicode.ts";

const FORMS = new Map((["nfc", "nfd", "nfkc", "nfkd"] as const).map((form) => [form.toUpperCase(), form]));
const { getTime } = Date.prototype;
let defaultCollator: Formatter | undefined;

function textOf(receiver: unknown): string {
  if (receiver == null) throw new TypeError("a method of String was called on null or undefined");
  return `${receiver}`;
}

/** A string of WIT cannot have a lone surrogate. */
function convert(text: string, change: (part: string) => string): string {
  return text.isWellFormed() ? change(text) : text.replace(/[^\ud800-\udfff]+/gu, change);
}

function changeCase(text: string, locales: unknown, isUpper: boolean): string {
  const language = /^(az|el|lt|tr)(?=-|$)/i.exec(String(listOf(locales)[0] ?? defaultLocale()))?.[0];
  return language ? convert(text, (part) => unicode().changeCase(language, isUpper, part)) : isUpper ? text.toUpperCase() : text.toLowerCase();
}

defineMethods(String.prototype, {
  normalize(name: unknown = "NFC"): string {
    const [text, form] = [textOf(this), FORMS.get(`${name}`)];
    if (!form) throw new RangeError("The normalization form should be one of NFC, NFD, NFKC, NFKD.");
    return /[\u0080-\uffff]/.test(text) ? convert(text, (part) => unicode().normalize(form, part)) : text;
  },
  localeCompare(other: unknown, locales?: unknown, options?: unknown): unknown {
    const collator = locales === undefined && options === undefined ? (defaultCollator ??= formatter("Collator", [], {})) : formatter("Collator", locales, copyOptions(options));
    return collator.compare(textOf(this), other);
  },
  toLocaleLowerCase(locales?: unknown): string {
    return changeCase(textOf(this), locales, false);
  },
  toLocaleUpperCase(locales?: unknown): string {
    return changeCase(textOf(this), locales, true);
  },
});

for (const { prototype } of [Number, BigInt]) {
  defineMethods(prototype, {
    toLocaleString(locales?: unknown, options?: unknown): unknown {
      return formatter("NumberFormat", locales, copyOptions(options)).format(Reflect.apply(prototype.valueOf, this, []));
    },
  });
}

for (const [name, required, defaults] of [["toLocaleString", "any", "all"], ["toLocaleDateString", "date", "date"], ["toLocaleTimeString", "time", "time"]] as const) {
  defineMethods(Date.prototype, {
    [name](locales?: unknown, options?: unknown): unknown {
      const time = getTime.call(this);
      return Number.isNaN(time) ? "Invalid Date" : formatter("DateTimeFormat", locales, withDefaultFields(copyOptions(options), required, defaults)).format(time);
    },
  });
}

// The engine's versions do not pass their arguments on.
for (const prototype of [Array.prototype, Object.getPrototypeOf(Uint8Array.prototype) as object]) {
  defineMethods(prototype, {
    toLocaleString(this: (number | null)[], locales?: string, options?: object): string {
      return Array.from(this, (item) => item?.toLocaleString(locales, options) ?? "").join();
    },
  });
}
