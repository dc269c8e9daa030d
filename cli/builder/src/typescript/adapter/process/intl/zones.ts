// Time zones, from the polyfill of `DateTimeFormat`. Each is unpacked when it is first used.

import { readText, table } from "./archive.ts";
import { load, polyfill, type Polyfill } from "./polyfills.ts";

type Zones = Record<string, unknown>;
type Internals = { UnpackTimeZoneData(packed: object): Zones; TimeZoneOffset(time: number, zone: unknown): [seconds: number]; UPPERCASED_LINKS: Record<string, string> };

export interface Zone {
  name: string;
  /** Milliseconds ahead of UTC. */
  offsetAt(time: number): number;
}

export const UTC: Zone = { name: "UTC", offsetAt: () => 0 };
export const local = { zone: UTC };

const internals = (): Internals => load("datetimeformat");
let prepared: (Polyfill & { tzData: Zones }) | undefined;

export function dateTimeFormat(): NonNullable<typeof prepared> {
  if (prepared) return prepared;
  const type = polyfill("DateTimeFormat") as Polyfill & { tzData: Zones };
  for (const [name, range] of Object.entries(table("zones"))) {
    let zone: unknown;
    const get = (): unknown => (zone ??= internals().UnpackTimeZoneData({ ...table("zoneTables"), zones: [readText(range)] })[name]);
    Object.defineProperty(type.tzData, name, { get, enumerable: true });
  }
  return (prepared = type);
}

export function zoneNamed(name: string): Zone | undefined {
  const [{ tzData }, { TimeZoneOffset, UPPERCASED_LINKS }] = [dateTimeFormat(), internals()];
  const primary = [name, UPPERCASED_LINKS[name.toUpperCase()]].find((one) => Object.hasOwn(tzData, one));
  return primary ? { name, offsetAt: (time) => 1000 * TimeZoneOffset(time, tzData[primary])[0] } : undefined;
}
