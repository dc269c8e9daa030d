// Makes `Date` follow the variable TZ. The engine's local time is always UTC, so its methods work on a shifted copy.

import { hasArchive } from "./archive.ts";
import { formatter } from "./formatters.ts";
import { warnOnce } from "./locales.ts";
import { defineMethods } from "./namespace.ts";
import { local, UTC, zoneNamed } from "./zones.ts";

type Method = (this: Date, ...args: unknown[]) => number;

const [MINUTE, DAY] = [60_000, 86_400_000];
const UNITS = ["Year", "FullYear", "Month", "Date", "Hours", "Minutes", "Seconds", "Milliseconds"];
/** An ISO date without a time, a zone's name, or an offset after a time. */
const IS_ABSOLUTE = /^([+-]\d\d)?\d{4}(-\d\d){0,2}$|(?<![a-z])(z|utc?|gmt|[cemp][ds]t)(?![a-z])|:\d[^+-]*[+-]\d{1,4}(:\d\d)?(\s|$)/i;

const Engine = Date;
const { parse } = Engine;
const { getTime, setTime, toDateString, toTimeString } = Engine.prototype;
let replacement: DateConstructor | undefined;

const offsetAt = (time: number): number => (Number.isNaN(time) ? NaN : local.zone.offsetAt(time));
const shifted = (date: Date): Date => new Engine(getTime.call(date) + offsetAt(getTime.call(date)));

/** A time that a transition skips or repeats has the offset from before it. */
function fromLocal(time: number): number {
  const [before, after] = [offsetAt(time - DAY), offsetAt(time + DAY)];
  return time - (before !== after && offsetAt(time - before) !== before && offsetAt(time - after) === after ? after : before);
}

function parseLocal(given: unknown): number {
  const text = `${given}`;
  return IS_ABSOLUTE.test(text.split("(", 1)[0]) ? parse(text) : fromLocal(parse(text));
}

function describeTime(date: Date): string {
  const minutes = Math.trunc(offsetAt(getTime.call(date)) / MINUTE);
  const digits = String(100 * Math.trunc(Math.abs(minutes) / 60) + (Math.abs(minutes) % 60)).padStart(4, "0");
  const parts = formatter("DateTimeFormat", "en-US", { timeZoneName: "long" }).formatToParts(getTime.call(date)) as Intl.DateTimeFormatPart[];
  return `${toTimeString.call(shifted(date)).slice(0, 8)} GMT${minutes < 0 ? "-" : "+"}${digits} (${parts.at(-1)?.value})`;
}

function replaceDate(): DateConstructor {
  const methods = Engine.prototype as unknown as Record<string, Method>;
  for (const name of [...UNITS.map((unit) => `get${unit}`), "getDay", "toDateString"]) {
    const get = methods[name];
    methods[name] = function () {
      return get.call(shifted(this));
    };
  }
  for (const name of UNITS.map((unit) => `set${unit}`)) {
    const set = methods[name];
    methods[name] = function (...args) {
      return setTime.call(this, fromLocal(set.apply(shifted(this), args)));
    };
  }
  const constructor = new Proxy(Engine, {
    apply: () => String(new Engine()),
    construct(_, args: unknown[], subclass) {
      if (args.length > 1) args = [fromLocal(Engine.UTC(...(args as [number])))];
      else if (typeof args[0] === "string" || args[0] instanceof String || Array.isArray(args[0])) args = [parseLocal(args[0])];
      return Reflect.construct(Engine, args, subclass) as object;
    },
  });
  Engine.parse = parseLocal;
  defineMethods(methods, {
    constructor,
    getTimezoneOffset(this: Date): number {
      return 0 - Math.trunc(offsetAt(getTime.call(this)) / MINUTE);
    },
    toTimeString(this: Date): string {
      return Number.isNaN(getTime.call(this)) ? "Invalid Date" : describeTime(this);
    },
    toString(this: Date): string {
      return Number.isNaN(getTime.call(this)) ? "Invalid Date" : `${toDateString.call(shifted(this))} ${describeTime(this)}`;
    },
  });
  return constructor;
}

export function isUtc(name = ""): boolean {
  return /^:?((Etc\/)?(UTC|GMT)0?|\/etc\/localtime)?$/.test(name);
}

export function setTimeZone(name = ""): void {
  local.zone = UTC;
  if (isUtc(name)) return;
  if (!hasArchive()) return warnOnce("local time is UTC, because the image has no time zones; set TZ under [env] in euston.toml, and deploy again");
  const zone = zoneNamed(name.replace(/^:?(\/usr\/share\/zoneinfo\/)?/, ""));
  if (!zone) return warnOnce(`local time is UTC, because TZ=${name} is not the name of a time zone`);
  local.zone = zone;
  globalThis.Date = replacement ??= replaceDate();
}
