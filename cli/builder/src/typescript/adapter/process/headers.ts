// The headers of euston:process/server: a line "name:value" for each.

import type { HeaderList } from "../runtime/messages.ts";

const NAME = /^[\w!#$%&'*+.^`|~-]+$/;
const INVALID_VALUE = /[^\t\x20-\x7e\x80-\xff]/;
const CHECKED_MAX = 64;

/** The last valid value by name. Most repeat, and the engine interprets regular expressions. */
const checked = new Map<string, string>();

function check(name: string, value: string): void {
  if (!NAME.test(name) || INVALID_VALUE.test(value)) throw new TypeError(`the header ${JSON.stringify(name)} has an invalid character`);
  if (checked.size >= CHECKED_MAX) checked.clear();
  checked.set(name, value);
}

export function hostOf(text: string): string {
  const line = text.startsWith("host:") ? 0 : text.indexOf("\nhost:") + 1 || text.length;
  return text.slice(line + "host:".length, text.indexOf("\n", line)) || "localhost";
}

export function parseHeaders(text: string): HeaderList {
  const list: HeaderList = [];
  const lines = text.split("\n");
  for (let i = 0; i < lines.length - 1; i++) {
    const colon = lines[i].indexOf(":");
    list[i] = [lines[i].substring(0, colon), lines[i].substring(colon + 1)];
  }
  return list;
}

/** A `size` replaces Content-Length. */
export function formatHeaders(list: HeaderList, size?: number): string {
  let text = "";
  for (let i = 0; i < list.length; i++) {
    const name = list[i][0];
    if (checked.get(name) !== list[i][1]) check(name, list[i][1]);
    if (size === undefined || name.length !== 14 || name.toLowerCase() !== "content-length") text += `${name}:${list[i][1]}\n`;
  }
  return size === undefined ? text : `${text}content-length:${size}\n`;
}
