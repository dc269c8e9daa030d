// `node:util`: jco-std's, with Node.js's own formatting and the helpers that depend on the process.

import upstream from "#std/util/index.js";
import * as legacy from "unenv/node/internal/util/legacy-types";
import { errno } from "unenv/node/internal/os/constants";
import { isProxy } from "../../node/is-proxy.ts";
import { format, formatWithOptions, inspect } from "../../runtime/inspect.ts";
import { framesOf } from "../../runtime/stack.ts";
import { pathOf } from "../catalogue.ts";

type Callable = (this: unknown, ...args: unknown[]) => unknown;

const custom = Symbol.for("nodejs.util.promisify.custom");

/** jco-std refuses asynchronous functions. */
function promisify(original: Callable): unknown {
  if (!upstream.types.isAsyncFunction(original) || custom in original) return upstream.promisify(original);
  return upstream.promisify(function (this: unknown, ...args: unknown[]): void {
    original.apply(this, args);
  });
}

function getCallSites(count: unknown = 10): object[] {
  const frames = framesOf(new Error()).slice(1, 1 + (typeof count === "number" ? count : 10));
  return frames.map(({ name, file, line }) => ({ functionName: name, scriptName: pathOf(file), lineNumber: line, columnNumber: 1, column: 1 }));
}

export default {
  ...upstream,
  ...legacy,
  isDeepStrictEqual: upstream.isDeepStrictEqual,
  isBuffer: (value: unknown) => Buffer.isBuffer(value),
  isPrimitive: (value: unknown) => Object(value) !== value,
  isObject: (value: unknown) => typeof value === "object" && value !== null,
  log: (...values: unknown[]) => console.log(`${new Date().toUTCString().replace(/^.{5}0?(\d+ \w+) \d+( \S+).*/, "$1$2")} - ${format(...values)}`),
  _extend: Object.assign,
  TextDecoder,
  TextEncoder,
  format,
  formatWithOptions,
  inspect,
  getCallSites,
  promisify: Object.assign(promisify, { custom }),
  parseArgs: (config?: { args?: string[] }) => upstream.parseArgs({ ...config, args: config?.args ?? process.argv.slice(2) }),
  styleText: (style: never, text: string, options?: object) => upstream.styleText(style, text, { stream: process.stdout as never, ...options }),
  aborted: (signal: AbortSignal) => new Promise<unknown>((resolve) => (signal.aborted ? resolve(undefined) : signal.addEventListener("abort", resolve))),
  getSystemErrorName: (number: number) => Object.entries(errno).find(([, value]) => value === -number)?.[0] ?? `Unknown system error ${number}`,
  types: {
    ...upstream.types,
    isProxy,
    isExternal: () => false,
    isKeyObject: (value: unknown) => value instanceof (require("node:crypto") as typeof import("node:crypto")).KeyObject,
    isCryptoKey: (value: unknown) => value instanceof CryptoKey,
  },
};
