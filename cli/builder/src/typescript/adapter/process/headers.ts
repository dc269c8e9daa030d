// The headers of euston:process/server: a line "name:value" for each.

import type { HeaderList } from "../runtime/messages.ts";

const NAME = /^[\w!#$%&'*+.^`|~-]+$/;
const INVALID_VALUE = /[^\t\x20-\x7e\x80-\xff]/;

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
    if (!NAME.test(name) || INVALID_VALUE.test(list[i][1])) throw new TypeError(`the header ${JSON.stringify(name)} has an invalid character`);
    if (size === undefined || name.length !== 14 || name.toLowerCase() !== "content-length") text += `${name}:${list[i][1]}\n`;
  }
  return size === undefined ? text : `${text}content-length:${size}\n`;
}
