// The headers of a message that the program sends.

import { invalidArgType } from "#std/errors/core.js";
import { validateString } from "#std/internal/validation.js";
import { METHODS as listed } from "unenv/node/http";
import type { HeaderList } from "../../runtime/messages.ts";
import { coded, headersSent } from "./errors.ts";

export type HeaderValue = string | number | readonly string[];

/** Those of Node.js 24. */
export const METHODS = [...(listed as string[]).filter((name) => name !== "PRI"), "QUERY"].sort();
const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;
const INVALID_TEXT = /[^\t\x20-\x7e\x80-\xff]/;

export function validateHeaderName(name: unknown, label = "Header name"): void {
  if (typeof name !== "string" || !TOKEN.test(name)) throw coded(TypeError, "ERR_INVALID_HTTP_TOKEN", `${label} must be a valid HTTP token ["${String(name)}"]`);
}

/** `place` completes the error's message. */
export function validateText(value: unknown, place: string, name?: string): void {
  if (INVALID_TEXT.test(value as string)) throw coded(TypeError, "ERR_INVALID_CHAR", `Invalid character in ${place}${name === undefined ? "" : ` ["${name}"]`}`);
}

export function validateHeaderValue(name: string, value: unknown): void {
  if (value === undefined) throw coded(TypeError, "ERR_HTTP_INVALID_HEADER_VALUE", `Invalid value "undefined" for header "${name}"`);
  validateText(value, "header content", name);
}

/** From a list of pairs, or of alternating names and values. */
export function toPairs<T>(list: readonly unknown[]): [string, T][] {
  return (Array.isArray(list[0]) ? list : list.flatMap((name, index) => (index % 2 ? [] : [[name, list[index + 1]]]))) as [string, T][];
}

function keyOf(name: string): string {
  if (typeof name !== "string") validateString(name, "name");
  return name.toLowerCase();
}

/** A class gets these from `addHeaderMethods`, and creates `_values` itself. */
export class HeaderMethods {
  /** Set once the headers can no longer change. */
  declare _header: string | null;
  /** The name as it was given, and the value, by the name in lower case. */
  declare _values: Map<string, [string, HeaderValue]>;
  /** A removed header also gets no default. */
  declare _removed: Set<string> | undefined;

  get headersSent(): boolean {
    return Boolean(this._header);
  }

  setHeader(name: string, value: HeaderValue): this {
    if (this._header) throw headersSent("set");
    validateHeaderName(name);
    validateHeaderValue(name, value);
    this._values.set(name.toLowerCase(), [name, value]);
    return this;
  }

  setHeaders(headers: Headers | Map<string, HeaderValue>): this {
    if (this._header) throw headersSent("set");
    if (typeof headers?.get !== "function" || typeof headers.keys !== "function") throw invalidArgType("headers", ["Headers", "Map"], headers);
    const cookies: string[] = [];
    for (const [name, value] of headers) {
      if (name === "set-cookie") this.setHeader(name, (cookies.push(...([value].flat() as string[])), cookies));
      else this.setHeader(name, value);
    }
    return this;
  }

  appendHeader(name: string, value: HeaderValue): this {
    if (this._header) throw headersSent("append");
    validateHeaderName(name);
    validateHeaderValue(name, value);
    const earlier = this._values.get(name.toLowerCase());
    if (!earlier) return this.setHeader(name, value);
    earlier[1] = [earlier[1], value].flat() as string[];
    return this;
  }

  getHeader(name: string): HeaderValue | undefined {
    return this._values.get(keyOf(name))?.[1];
  }

  getHeaders(): Record<string, HeaderValue> {
    const headers = Object.create(null) as Record<string, HeaderValue>;
    this._values.forEach((entry, key) => void (headers[key] = entry[1]));
    return headers;
  }

  getHeaderNames(): string[] {
    return [...this._values.keys()];
  }

  getRawHeaderNames(): string[] {
    return Array.from(this._values.values(), ([name]) => name);
  }

  hasHeader(name: string): boolean {
    return this._values.has(keyOf(name));
  }

  removeHeader(name: string): void {
    const key = keyOf(name);
    if (this._header) throw headersSent("remove");
    this._values.delete(key);
    (this._removed ??= new Set()).add(key);
  }

  /** With names in lower case. */
  _headerList(): HeaderList {
    const list: HeaderList = [];
    this._values.forEach(([, value], key) => {
      for (const one of Array.isArray(value) ? value : [value]) list.push([key, String(one)]);
    });
    return list;
  }
}

/** A subclass of `Base` with the methods for headers. */
export function addHeaderMethods<T extends object, A extends unknown[]>(Base: new (...args: A) => T): new (...args: A) => T & HeaderMethods {
  class WithHeaders extends (Base as unknown as ObjectConstructor) {}
  const { constructor: _, ...methods } = Object.getOwnPropertyDescriptors(HeaderMethods.prototype) as PropertyDescriptorMap;
  Object.assign(Object.defineProperties(WithHeaders.prototype, methods), { _header: null });
  return WithHeaders as never;
}
