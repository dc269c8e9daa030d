// Reads the archive of build/intl/pack.mjs. Nothing of it is in memory before the application uses it.

import { existsSync, readFileSync } from "node:fs";
import type { Descriptor } from "wasi:filesystem/types@0.2.12";
import { at } from "../../node/fs/mounts.ts";
import { needHost } from "../../runtime/snapshot.ts";
import { unicode } from "./unicode.ts";

export type Range = [start: number, end: number];

const DIRECTORY = "/intl";
const decoder = new TextDecoder();
const tables = new Map<string, unknown>();
let file: Descriptor | undefined;

export function hasArchive(): boolean {
  needHost("Intl");
  return existsSync(`${DIRECTORY}/index.json`);
}

export function readText([start, end]: Range): string {
  file ??= at(`${DIRECTORY}/data`, "open", (mount, path) => mount.openAt({}, path, {}, { read: true }));
  const bytes = new Uint8Array(end - start);
  for (let offset = start; offset < end; ) {
    const [part] = file.read(BigInt(end - offset), BigInt(offset));
    if (part.length === 0) throw new Error("the image's locale data is incomplete");
    bytes.set(part, offset - start);
    offset += part.length;
  }
  return decoder.decode(unicode().inflate(bytes));
}

export function table<T = Range>(name: string): Record<string, T> {
  if (!tables.has(name)) {
    if (!hasArchive()) throw new Error("the image has no locale data, because the build found no use of Intl in the source");
    const index = JSON.parse(readFileSync(`${DIRECTORY}/index.json`, "utf8")) as Record<string, Range>;
    tables.set(name, Object.setPrototypeOf(JSON.parse(readText(index[name])), null));
  }
  return tables.get(name) as Record<string, T>;
}

export function readLocale(range: Range): Record<string, unknown> {
  const { inline, stored } = JSON.parse(readText(range)) as { inline: Record<string, unknown>; stored: Record<string, Range> };
  for (const name in stored) inline[name] = JSON.parse(readText(stored[name]));
  return inline;
}
