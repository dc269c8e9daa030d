// Creates date formatters. The polyfill renders the pattern that patterns.ts chooses. For ranges and the ISO calendar, it chooses one itself.

import { fieldBits } from "../../build/intl/fields.mjs";
import { keyword, type Locale } from "./locales.ts";
import { type Calendar, Patterns } from "./patterns.ts";
import { dataOf, type Formatter, type Options, withLocale } from "./polyfills.ts";
import { HOURS, optionsOf } from "./skeletons.ts";
import { dateTimeFormat, local } from "./zones.ts";

type Intervals = { intervalFormats: { intervalFormatFallback: string } };
type Groups = Record<number, object>;
type Data = Intervals & Partial<Calendar> & { formats: Record<string, Groups>; calendarData?: Record<string, Intervals> };

const DATE = ["weekday", "year", "month", "day"];
const TIME = ["dayPeriod", "hour", "minute", "second", "fractionalSecondDigits"];
const [ZONE_BIT, TIME_BITS] = [fieldBits((name) => name === "timeZoneName"), fieldBits((name) => TIME.includes(name))];
/** CLDR's calendarPreferenceData, for the regions and the languages that imply them. */
const OTHER_CALENDARS = Object.entries({ buddhist: /^th$|-TH$/, persian: /^(fa|ps|lrc|mzn|uz-Arab)$|-(IR|AF)$/ });

const locales = new Map<string, { data: Data; patterns?: Patterns }>();

/** ToDateTimeOptions of ECMA-402. */
export function withDefaultFields(options: Options, required: "date" | "time" | "any", defaults: "date" | "time" | "all"): Options {
  const excluded = { date: "timeStyle", time: "dateStyle", any: "" }[required];
  if (options[excluded] !== undefined) throw new TypeError(`Invalid option : ${excluded}`);
  if ([...(required === "time" ? [] : DATE), ...(required === "date" ? [] : TIME), "dateStyle", "timeStyle"].some((name) => options[name] !== undefined)) return options;
  const names = [...(defaults === "time" ? [] : ["year", "month", "day"]), ...(defaults === "date" ? [] : ["hour", "minute", "second"])];
  return { ...options, ...Object.fromEntries(names.map((name) => [name, "numeric"])) };
}

const count = (bits: number): number => (bits === 0 ? 0 : 1 + count(bits & (bits - 1)));

/** A missing field counts six times as much as a surplus one, as in ECMA-402. */
function nearest(groups: Groups, wanted: number): number[] {
  if (wanted in groups) return [wanted];
  const [all, distance] = [Object.keys(groups).map(Number), (bits: number): number => 6 * count(wanted & ~bits) + count(bits & ~wanted)];
  const least = Math.min(...all.map(distance));
  return all.filter((bits) => distance(bits) === least);
}

/** The polyfill would take seconds to parse all of a locale's 2,000 patterns, so it gets only those near the options. */
function patternsFor(groups: Groups, options: Options): object {
  const wanted = fieldBits((name) => options[name] !== undefined || (name === "second" && options.fractionalSecondDigits !== undefined));
  // A style needs the patterns of times to change its hour cycle. A zone without a time is appended to a date.
  const chosen = options.timeStyle ? Object.keys(groups).map(Number).filter((bits) => (bits & ~(TIME_BITS | ZONE_BIT)) === 0) : nearest(groups, wanted & TIME_BITS ? wanted : wanted & ~ZONE_BIT);
  return Object.assign({}, ...chosen.map((bits) => groups[bits])) as object;
}

function withoutIntervals<T extends Intervals>(part: T): T {
  return { ...part, intervalFormatTemplates: undefined, intervalFormats: { intervalFormatFallback: part.intervalFormats.intervalFormatFallback } };
}

function construct({ tag, base }: Locale, options: Options, data: object): Formatter {
  withLocale("NumberFormat", base);
  dateTimeFormat().__addLocaleData({ locale: base, data });
  return new (dateTimeFormat())(tag, options);
}

function withOwnPattern(locale: Locale, options: Options, data: Data, patterns: Patterns): Formatter {
  const names = { ...withoutIntervals(data), calendarData: undefined, formats: { gregory: { h: "h", H: "H" } } };
  // This validates the options, and resolves those that do not depend on the pattern.
  const { locale: tag, calendar, numberingSystem, timeZone, hourCycle, hour12, dateStyle, timeStyle } = construct(locale, options, names).resolvedOptions();
  const fraction = options.fractionalSecondDigits ? new (withLocale("NumberFormat", locale.base))(locale.tag, { numberingSystem }).formatToParts(0.5) : [];
  const pattern = patterns.choose(options, HOURS[String(hourCycle)], (fraction as Intl.NumberFormatPart[]).find(({ type }) => type === "decimal")?.value ?? "");
  // The pattern of a style is the only kind that the polyfill does not adjust.
  const styled = construct(locale, { calendar, numberingSystem, timeZone, hourCycle, dateStyle: "full" }, { ...names, dateFormat: { ...data.dateFormat, full: pattern } });
  const resolved = { locale: tag, calendar, numberingSystem, timeZone, ...(options.hour || timeStyle ? { hourCycle, hour12 } : {}), ...(dateStyle || timeStyle ? { dateStyle, timeStyle } : optionsOf(pattern)) };
  return { format: styled.format, formatToParts: (date) => styled.formatToParts(date), resolvedOptions: () => Object.fromEntries(Object.entries(resolved).filter(([, value]) => value !== undefined)) };
}

function create(locale: Locale, options: Options, hasIntervals: boolean): Formatter {
  const { tag, base } = locale;
  const loaded = locales.get(base) ?? { data: dataOf("DateTimeFormat", base) as Data };
  locales.set(base, loaded);
  const { data } = loaded;
  const calendar = String(options.calendar ?? keyword(tag, "ca") ?? OTHER_CALENDARS.find(([, pattern]) => pattern.test(base))?.[0] ?? "gregory").toLowerCase();
  if (!Object.hasOwn(data.formats, calendar)) throw new RangeError(`Intl.DateTimeFormat has no data for the calendar ${calendar} of ${base}; set the option calendar to "gregory"`);
  if (calendar === "gregory" && !hasIntervals && data.availableFormats) return withOwnPattern(locale, options, data, (loaded.patterns ??= new Patterns(data as Calendar)));

  const trim = (part: Intervals): object => (hasIntervals ? part : withoutIntervals(part));
  const calendarData = Object.fromEntries(Object.entries(data.calendarData ?? {}).map(([name, part]) => [name, trim(part)]));
  return construct(locale, options, { ...trim(data), calendarData, formats: { gregory: {}, [calendar]: patternsFor(data.formats[calendar], options) } });
}

export function createDateTimeFormat(locale: Locale, given: Options): Formatter {
  const options = { ...withDefaultFields(given, "any", "date"), timeZone: given.timeZone === undefined ? local.zone.name : given.timeZone };
  const single = create(locale, options, false);
  let ranges: Formatter | undefined;
  return {
    // V8 replaces CLDR's narrow no-break space here, and in no other method.
    format: (date) => (single.format(date) as string).replaceAll("\u202f", " "),
    formatToParts: (date) => single.formatToParts(date),
    formatRange: (...args) => (ranges ??= create(locale, options, true)).formatRange(...args),
    formatRangeToParts: (...args) => (ranges ??= create(locale, options, true)).formatRangeToParts(...args),
    resolvedOptions: () => single.resolvedOptions(),
  };
}
