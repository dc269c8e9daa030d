// Reads the Gregorian calendar, the hour cycle and the zones' names from CLDR. FormatJS has another release than Node.js, and lacks what process/intl/patterns.ts needs.

import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";

/** The keys of each field in `appendItems` and in the fields' names, by its letter in a skeleton. */
const APPENDED = { G: ["Era", "era"], y: ["Year", "year"], M: ["Month", "month"], E: ["Day-Of-Week", "weekday"], d: ["Day", "day"], H: ["Hour", "hour"], m: ["Minute", "minute"], s: ["Second", "second"], z: ["Timezone", "zone"] };

/** @param {Record<string, any>} patterns */
const styles = (patterns) => Object.fromEntries(["full", "long", "medium", "short"].map((name) => [name, patterns[name]._value ?? patterns[name]]));

/** @param {Record<string, any>} names @param {(names: any) => unknown} convert */
const widths = ({ narrow, abbreviated, wide }, convert = Object.values) => ({ narrow: convert(narrow), short: convert(abbreviated), long: convert(wide) });

/** @param {string[]} path */
const readJson = (...path) => JSON.parse(readFileSync(join(...path), "utf8"));

/** @param {(file: string) => any} read */
function calendarOf(read) {
  const { months, days, dayPeriods, eras, dateFormats, timeFormats, dateTimeFormats, "dateTimeFormats-atTime": atTime } = read("ca-gregorian.json").calendars.gregorian;
  const { fields } = read("dateFields.json");
  // No option asks for quarters, weeks or a variant.
  const available = Object.entries(dateTimeFormats.availableFormats).filter(([skeleton]) => !/[-QwW]/.test(skeleton));
  return {
    am: dayPeriods.format.abbreviated.am,
    pm: dayPeriods.format.abbreviated.pm,
    era: widths({ narrow: eras.eraNarrow, abbreviated: eras.eraAbbr, wide: eras.eraNames }, (names) => ({ BC: names[0], AD: names[1] })),
    month: widths(months.format),
    monthStandalone: widths(months["stand-alone"]),
    weekday: widths(days.format),
    weekdayStandalone: widths(days["stand-alone"]),
    dateFormat: styles(dateFormats),
    timeFormat: styles(timeFormats),
    dateTimeFormatAtTime: styles(atTime.standard),
    availableFormats: Object.fromEntries(available.sort(([a], [b]) => (a < b ? -1 : 1))),
    appendItems: Object.fromEntries(Object.entries(APPENDED).map(([letter, [item, field]]) => [letter, dateTimeFormats.appendItems[item].replace("{2}", `'${fields[field].displayName.replaceAll("'", "''")}'`)])),
  };
}

/** Specific names are pairs for standard and daylight time. @param {string} zone @param {any} own The zone's names. @param {any} shared Its metazone's. @param {any} polyfill */
function zoneNames(zone, own, shared, { longGeneric, shortGeneric }) {
  // In the zone database, Ireland's daylight time is its winter.
  const kinds = zone === "Europe/Dublin" ? ["daylight", "standard"] : ["standard", "daylight"];
  const pair = (/** @type {string} */ width) => kinds.map((kind) => own?.[width]?.[kind] ?? shared?.[width]?.[kind]).map((name) => (name === "∅∅∅" ? undefined : name));
  const [long, short] = ["long", "short"].map(pair).map((names) => (names.some(Boolean) ? names : undefined));
  return { long, short, longGeneric, shortGeneric };
}

/** Node.js never writes "midnight". @param {Record<string, Record<string, string | undefined>>} rules */
function periodsOf(rules) {
  const time = (/** @type {string | undefined} */ hour) => hour && parseInt(hour) * 3_600_000;
  return Object.entries(rules).flatMap(([name, { _at, _from, _before }]) => (name === "midnight" ? [] : { name, at: time(_at), from: time(_from), before: time(_before) }));
}

/**
 * Returns a function that replaces and completes the members of the polyfill's data for a locale.
 * @param {string} packages A node_modules. @param {Record<string, string>} links Zones by their other names, in upper case.
 */
export function cldrOverlay(packages, links) {
  const [metaZones, timeData, likely] = ["metaZones", "timeData", "likelySubtags"].map((name) => readJson(packages, `cldr-core/supplemental/${name}.json`).supplemental[name]);
  const { dayPeriodRuleSet } = readJson(packages, "cldr-core/supplemental/dayPeriods.json").supplemental;
  /** @type {Map<string, { path: string[], metazone?: string }>} */
  const zones = new Map([["UTC", { path: ["Etc", "UTC"] }]]);
  /** @param {any} tree @param {string[]} path */
  function addZones(tree, path) {
    if (!Array.isArray(tree)) return Object.keys(tree).forEach((name) => addZones(tree[name], [...path, name]));
    const [name, zone] = [path.join("/"), { path, metazone: tree.find((one) => !one.usesMetazone._to)?.usesMetazone._mzone }];
    // CLDR keeps a zone's first name, such as Asia/Calcutta.
    if (!zones.has(links[name.toUpperCase()])) zones.set(links[name.toUpperCase()] ?? name, zone);
    zones.set(name, zone);
  }
  addZones(metaZones.metazoneInfo.timezone, []);

  return (/** @type {string} */ locale, /** @type {any} */ data) => {
    const directory = join(packages, "cldr-dates-full/main", locale);
    if (!existsSync(directory)) return data;
    const read = (/** @type {string} */ file) => readJson(directory, file).main[locale].dates;
    const { zone, metazone, gmtFormat, hourFormat } = read("timeZoneNames.json").timeZoneNames;
    const timeZoneName = { ...data.timeZoneName };
    for (const [name, known] of zones) timeZoneName[name] = zoneNames(name, known.path.reduce((tree, part) => tree?.[part], zone), metazone?.[known.metazone ?? ""], timeZoneName[name] ?? {});
    const [language] = locale.split("-");
    const region = /-([A-Z]{2}|\d{3})\b/.exec(`${locale} ${likely[locale] ?? likely[language]}`)?.[1] ?? "001";
    const hourCycle = (timeData[`${language}-${region}`] ?? timeData[region])?._preferred === "h" ? "h12" : "h23";
    const dayPeriodRules = periodsOf(dayPeriodRuleSet[locale] ?? dayPeriodRuleSet[language] ?? {});
    return { ...data, ...calendarOf(read), dayPeriodRules, timeZoneName, gmtFormat, hourFormat, hourCycle, hourCycle12: "h12" };
  };
}
