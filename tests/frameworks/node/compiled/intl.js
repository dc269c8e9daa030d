import { DateTime, Duration, Info } from "luxon";

const LOCALES = [undefined, "en-GB", "en-IN", "de-DE", "fr", "es-MX", "pt-BR", "ru", "ja", "zh-TW", "ar-EG", "sv-SE"];
const [WINTER, SUMMER] = [new Date("2024-03-05T07:04:09.012Z"), new Date("2050-07-21T22:30:00Z")];
const [N, TWO] = ["numeric", "2-digit"];
const WORDS = ["z", "Ä", "a", "ä", "A", "af", "a10", "a2", "ñ", "o", "-b", "я", "中", "阿", "か"];

function* matrix(name, allOptions, run) {
  for (const locale of LOCALES) for (const options of allOptions) yield [`${name} ${locale} ${JSON.stringify(options)}`, () => run(locale, options)];
}

export function* numbers() {
  const styles = [{}, { style: "currency", currency: "USD" }, { style: "currency", currency: "JPY", currencyDisplay: "name" }, { style: "percent", minimumFractionDigits: 1 }, { notation: "compact" }, { style: "unit", unit: "kilometer-per-hour" }];
  yield* matrix("number", styles, (...args) => [1234567.5, -1.005, 0, 1000n].map((value) => value.toLocaleString(...args)));
  yield* matrix("plural", [{}, { type: "ordinal" }], (...args) => [0, 1, 2, 5, 21].map((value) => new Intl.PluralRules(...args).select(value)));
  yield* matrix("relative", [{ numeric: "auto" }], (...args) => [-1, 5].map((value) => new Intl.RelativeTimeFormat(...args).format(value, "day")));
  yield ["array", () => [1000, null, WINTER].toLocaleString("de")];
  yield ["parts", () => Intl.NumberFormat("hi-u-nu-deva").formatToParts(-1234.5)];
  yield ["invalid currency", () => new Intl.NumberFormat("en", { style: "currency" })];
  yield ["invalid locale", () => (1).toLocaleString("en_US")];
}

export function* dates() {
  for (const method of ["toLocaleString", "toLocaleDateString", "toLocaleTimeString"]) yield* matrix(method, [{}], (...args) => [WINTER, SUMMER].map((date) => date[method](...args)));
  const fields = [
    { dateStyle: "full", timeStyle: "long", timeZone: "Asia/Tokyo" },
    { dateStyle: "medium", timeStyle: "short" },
    { timeStyle: "medium", hourCycle: "h23" },
    { year: N, month: "long", day: N },
    { weekday: "short", month: "short", day: N },
    { month: "long" },
    { hour: TWO, minute: TWO },
    { year: N, month: TWO, day: TWO, hour: TWO, minute: TWO, second: TWO, hourCycle: "h23", timeZone: "UTC" },
    { year: N, month: "short", day: N, hour: TWO, minute: TWO, timeZoneName: "short", timeZone: "America/New_York" },
    { hour: N, minute: TWO },
    { hour: N, hourCycle: "h12" },
    { year: N, month: "short" },
    { day: TWO, month: "short", year: TWO },
    { hour: TWO, minute: TWO, second: TWO, fractionalSecondDigits: 3 },
    { timeZoneName: "long", timeZone: "Europe/Dublin" },
    ...Object.getOwnPropertyNames(DateTime).filter((name) => /^(DATE|TIME)/.test(name)).map((name) => DateTime[name]),
  ];
  yield* matrix("date", fields, (...args) => [WINTER, SUMMER].map(new Intl.DateTimeFormat(...args).format));
  yield ["range", () => new Intl.DateTimeFormat("en", { month: "short", day: N }).formatRange(WINTER, WINTER.getTime() + 1e9)];
  yield ["resolved", () => Intl.DateTimeFormat().resolvedOptions()];
  yield ["invalid zone", () => WINTER.toLocaleString("en", { timeZone: "Mars/Base" })];
  yield ["luxon", (time = DateTime.fromJSDate(WINTER)) => [time.toISO(), time.setZone("Asia/Tokyo").toFormat("HH:mm ZZZZZ"), time.setLocale("fr").toFormat("cccc d MMMM"), time.plus({ months: 1 }).toISO()]];
  yield ["luxon's names", () => [Info.months("long", { locale: "ru" }), Duration.fromObject({ hours: 1, minutes: 5 }).toHuman(), DateTime.fromFormat("5 März 2024", "d MMMM y", { locale: "de" }).toISO()]];
}

export function* text() {
  yield* matrix("sort", [undefined, { numeric: true, sensitivity: "base" }, { caseFirst: "upper", ignorePunctuation: true }], (...args) => WORDS.toSorted((a, b) => a.localeCompare(b, ...args)).join());
  yield* matrix("list", [{}], (...args) => new Intl.ListFormat(...args).format(["a", "b", "c"]));
  yield* matrix("name", [{ type: "region" }], (...args) => new Intl.DisplayNames(...args).of("CH"));
  yield ["phone book", () => WORDS.toSorted(new Intl.Collator(["xx", "de-u-co-phonebk"]).compare)];
  yield ["normalize", () => [undefined, "NFD", "NFKC", "NFKD"].map((form) => "\ufeffé e\u0301 ﬁ 한 \ud800 𝐀".normalize(form))];
  yield ["case", () => ["iI".toLocaleUpperCase("tr"), "iI".toLocaleLowerCase("tr-TR"), "ß".toLocaleUpperCase()]];
  yield ["graphemes", () => Array.from(new Intl.Segmenter().segment("e\u0301👨‍👩‍👧🇩🇪"), ({ segment }) => segment)];
  yield ["locales", () => [Intl.getCanonicalLocales(["EN-us", "iw"]), `${new Intl.Locale("zh-TW").maximize()}`, new Intl.Locale("de-CH").region, Intl.NumberFormat.supportedLocalesOf(["xx", "de-JP"])]];
}

export function* localTime() {
  const texts = ["2024-03-31", "2024-03-31T02:30", "2024-10-27 02:30:00", "2024-11-03T01:30:00.5", "2024-07-01T00:00Z", "2024-07-01T00:00-03:30", "July 4, 2060 1:00 PM", "7/4/1975", "Thu, 04 Jul 2024 10:00:00 GMT", "none"];
  const describe = (date) => [date.getTime(), date.getTimezoneOffset(), date.getDay(), date.getHours(), date.setMonth(0), date.setHours(26, 30), date.toDateString(), Date.parse(date.toString())];
  for (const zone of [undefined, "America/New_York", "Australia/Lord_Howe", "Asia/Kolkata", "US/Pacific", "UTC", "Europe/Berlin"]) {
    yield [`in ${zone}`, () => {
      if (zone) process.env.TZ = zone;
      return [`${WINTER}`, WINTER instanceof Date, ...[new Date(2024, 2, 10, 2, 30), ...texts.map((one) => new Date(one))].map(describe)];
    }];
  }
}

export function* withoutData() {
  yield ["buddhist", () => WINTER.toLocaleDateString("th-TH")];
  yield ["japanese", () => WINTER.toLocaleDateString("ja-u-ca-japanese")];
  yield ["dictionary", () => new Intl.Segmenter("ja", { granularity: "word" }).segment("今日は")];
}
