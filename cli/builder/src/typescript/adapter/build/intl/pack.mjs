// Packs the polyfills of FormatJS, and 450 MB of locale data, into the archive that process/intl/archive.ts reads.

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { deflateRawSync } from "node:zlib";
import { ADAPTER, digest, installLocked } from "../install.mjs";
import { cldrOverlay } from "./cldr.mjs";
import { fieldBits } from "./fields.mjs";

const SOURCE = join(ADAPTER, "build/intl");
const WITH_DATA = ["datetimeformat", "displaynames", "listformat", "numberformat", "pluralrules", "relativetimeformat"];
/** What the adapter needs of a package beyond its exports. @type {Record<string, string>} */
const INTERNALS = { datetimeformat: "TimeZoneOffset, UnpackTimeZoneData, UPPERCASED_LINKS", listformat: "defaultContent", supportedvaluesof: "currencies, numericNumberingSystemNames, timezones, units" };
/** A larger member of a locale's data is stored by itself, because many locales share it. */
const INLINE_LENGTH_MAX = 2000;

/** Compressed texts. Each is stored once. */
class Archive {
  /** @type {Buffer[]} */
  parts = [];
  #end = 0;
  /** @type {Map<string, [number, number]>} */
  #ranges = new Map();

  /** @param {string} text */
  add(text) {
    const key = digest(text);
    if (!this.#ranges.has(key)) {
      const part = deflateRawSync(text);
      this.parts.push(part);
      this.#ranges.set(key, [this.#end, (this.#end += part.length)]);
    }
    return this.#ranges.get(key);
  }

  /** @param {Record<string, unknown>} data */
  addLocale(data) {
    /** @type {Record<"inline" | "stored", Record<string, unknown>>} */
    const entry = { inline: {}, stored: {} };
    for (const [name, value] of Object.entries(data)) {
      const text = JSON.stringify(value) ?? "";
      if (text.length > INLINE_LENGTH_MAX) entry.stored[name] = this.add(text);
      else entry.inline[name] = typeof value === "function" ? String(value) : value;
    }
    return this.add(JSON.stringify(entry));
  }
}

/** What a data file passes to its polyfill. @param {string} path @returns {any} */
function readData(path) {
  let data;
  const receive = (/** @type {unknown} */ value) => (data = value);
  new Function("Intl", readFileSync(path, "utf8"))(new Proxy({}, { has: () => true, get: () => ({ __addLocaleData: receive, __addTZData: receive }) }));
  return data;
}

/** @type {Map<string, number>} */
const skeletonBits = new Map();

/** @param {Record<string, string>} patterns By skeleton. */
function groupByFields(patterns) {
  /** @type {Record<number, Record<string, string>>} */
  const groups = {};
  for (const skeleton in patterns) {
    const bits = skeletonBits.get(skeleton) ?? fieldBits((_, letters) => letters.test(skeleton.replace(/'[^']*'/g, "")));
    skeletonBits.set(skeleton, bits);
    (groups[bits] ??= {})[skeleton] = patterns[skeleton];
  }
  return groups;
}

/** The locale whose data each supported tag has. @param {string[]} names @param {Record<string, string[]>} defaultContent @param {Record<string, string>} likely */
function localeTable(names, defaultContent, likely) {
  const table = Object.fromEntries(names.flatMap((name) => [name, ...(defaultContent[name] ?? []).filter((tag) => !names.includes(tag))].map((tag) => [tag, name])));
  for (const [tag, name] of Object.entries(table)) {
    // zh-TW is zh-Hant-TW.
    const [language, script, region] = tag.split("-");
    if (region && (likely[`${language}-${region}`] ?? likely[language])?.split("-")[1] === script) table[`${language}-${region}`] ??= name;
  }
  delete table.und;
  return table;
}

/** @param {string} directory @param {typeof import("esbuild")} esbuild */
function pack(directory, esbuild) {
  const archive = new Archive();
  const path = (/** @type {string} */ name, file = "") => join(directory, "node_modules/@formatjs", `intl-${name}`, file);
  const localesOf = (/** @type {string} */ name) => readdirSync(path(name, "locale-data")).flatMap((file) => /^(.*)\.js$/.exec(file)?.[1] ?? []).sort();
  /** The body of a CommonJS module. @param {string} name */
  const compile = (name) => {
    const stdin = { contents: `${readFileSync(path(name, "index.js"), "utf8")}\nexport { ${INTERNALS[name] ?? ""} };`, resolveDir: path(name) };
    const external = ["@formatjs/intl-getcanonicallocales", "@formatjs/intl-localematcher"];
    return esbuild.buildSync({ stdin, external, bundle: true, format: "cjs", target: "es2023", minifyWhitespace: true, tsconfigRaw: {}, write: false }).outputFiles[0].text;
  };
  /** @param {string} name @returns {any} */
  const constantsOf = (name) => {
    const module = { exports: {} };
    new Function("module", "require", compile(name))(module, () => ({}));
    return module.exports;
  };
  const withCldr = cldrOverlay(join(directory, "node_modules"), constantsOf("datetimeformat").UPPERCASED_LINKS);
  /** @param {string} name @param {string} locale */
  const addLocale = (name, locale) => {
    const { data } = readData(path(name, `locale-data/${locale}.js`));
    for (const calendar in data.formats) data.formats[calendar] = groupByFields(data.formats[calendar]);
    return archive.addLocale(name === "datetimeformat" ? withCldr(locale, data) : data);
  };

  const { zones, ...zoneTables } = readData(path("datetimeformat", "add-all-tz.js"));
  const { currencies, numericNumberingSystemNames, timezones, units } = constantsOf("supportedvaluesof");
  const tables = {
    ...Object.fromEntries(WITH_DATA.map((name) => [name, Object.fromEntries(localesOf(name).map((locale) => [locale, addLocale(name, locale)]))])),
    code: Object.fromEntries([...WITH_DATA, "getcanonicallocales", "locale", "localematcher", "segmenter"].map((name) => [name, archive.add(compile(name))])),
    locales: localeTable(localesOf("numberformat"), constantsOf("listformat").defaultContent, constantsOf("getcanonicallocales").likelySubtags),
    zones: Object.fromEntries(zones.map((/** @type {string} */ zone) => [zone.split("|", 1)[0], archive.add(zone)])),
    zoneTables,
    values: { currency: currencies, numberingSystem: numericNumberingSystemNames, timeZone: timezones, unit: units },
  };
  const index = Object.fromEntries(Object.entries(tables).map(([name, table]) => [name, archive.add(JSON.stringify(table))]));
  mkdirSync(join(directory, "intl"));
  writeFileSync(join(directory, "intl/index.json"), JSON.stringify(index));
  writeFileSync(join(directory, "intl/data"), Buffer.concat(archive.parts));
  writeFileSync(join(directory, "intl/LICENSE.md"), readFileSync(path("datetimeformat", "LICENSE.md")));
  writeFileSync(join(directory, "intl/LICENSE-CLDR"), readFileSync(join(directory, "node_modules/cldr-core/LICENSE")));
  rmSync(join(directory, "node_modules"), { recursive: true });
}

/** What the archive depends on. */
export function intlDigest() {
  return digest(...["package-lock.json", "pack.mjs", "cldr.mjs", "fields.mjs"].map((name) => readFileSync(join(SOURCE, name))));
}

/** Returns the archive's directory in the user's cache. @param {typeof import("esbuild")} esbuild */
export function installIntl(esbuild) {
  return join(installLocked(SOURCE, `intl-${intlDigest().slice(0, 12)}`, "the shared data of Intl", (directory) => pack(directory, esbuild)), "intl");
}
