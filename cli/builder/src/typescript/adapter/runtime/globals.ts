// Adds the globals that the engine lacks, and replaces those that do not work in a snapshot or a reused sandbox.

import "./stack.ts";
import { Buffer } from "../node/buffer.ts";
import { CryptoKey } from "../node/crypto/web/key.ts";
import { subtle, SubtleCrypto } from "../node/crypto/web/subtle.ts";
import process from "../node/process.ts";
import { fromFetch, listen } from "#mode/exchange.ts";
import { Date } from "./date.ts";
import { fetch } from "./fetch.ts";
import { formatWithOptions } from "./inspect.ts";
import { engineTask, now } from "#mode/loop.ts";
import { once, Request, Response, toStream } from "./messages.ts";
import "./random.ts";
import { build } from "./snapshot.ts";
import { TextDecoderStream, TextEncoderStream } from "./streams.ts";

type Callback = (...args: unknown[]) => unknown;

export const engineConsole = { log: console.log.bind(console), error: console.error.bind(console) };

for (const level of ["log", "info", "debug", "warn", "error"] as const) {
  const write = level === "warn" || level === "error" ? engineConsole.error : engineConsole.log;
  console[level] = (...values: unknown[]): void => {
    const text = values.length === 1 && typeof values[0] === "string" ? values[0] : formatWithOptions({}, ...values);
    if (build.isRunning) build.output.push(text);
    else write(text);
  };
}

export function defineGlobals(values: object): void {
  for (const [name, value] of Object.entries(values)) {
    Object.defineProperty(globalThis, name, { value, writable: true, configurable: true });
    // Packages recognise classes by their names, which the bundler changes.
    if (typeof value === "function") Reflect.defineProperty(value as object, "name", { value: name });
  }
}

const addEngineListener = globalThis.addEventListener.bind(globalThis);

const globals = {
  global: globalThis,
  process,
  Buffer,
  CryptoKey,
  Date,
  SubtleCrypto,
  fetch,
  Request,
  Response,
  TextDecoderStream,
  TextEncoderStream,
  addEventListener(type: string, listener: Callback): void {
    if (type !== "fetch") return addEngineListener(type, listener);
    listen(fromFetch((request, _, context) => new Promise((respondWith) => listener({ ...context, request, respondWith }))));
  },
};
defineGlobals(globals);
Object.defineProperty(crypto, "subtle", { value: subtle, configurable: true });
// Its getter throws without a fetch event, and packages take it as a sign of a browser.
Reflect.deleteProperty(globalThis, "location");

performance.now = now;

// Packages such as got recognise these by `Object.prototype.toString`.
for (const { name, prototype } of [URL, URLSearchParams, Headers, FormData, Blob, File]) {
  if (!Object.hasOwn(prototype, Symbol.toStringTag)) Object.defineProperty(prototype, Symbol.toStringTag, { value: name, configurable: true });
}

// The engine does not pass the second argument on as the callback's `this`, which React needs to render a form with an action.
for (const { prototype } of [URLSearchParams, Headers, FormData]) {
  const visitAll = prototype.forEach as (visit: Callback) => void;
  Object.assign(prototype, {
    forEach(this: unknown, visit: Callback, receiver?: unknown): void {
      visitAll.call(this, receiver !== undefined && typeof visit === "function" ? visit.bind(receiver) : visit);
    },
  });
}

URL.canParse ??= (url: string | URL, base?: string | URL): boolean => {
  try {
    return Boolean(base === undefined ? new URL(url) : new URL(url, base));
  } catch {
    return false;
  }
};

URL.parse ??= (url: string | URL, base?: string | URL): URL | null => (URL.canParse(url, base) ? new URL(url, base ?? url) : null);

for (const name of ["arrayBuffer", "bytes", "text"] as const) {
  const read = Blob.prototype[name] as (this: Blob) => Promise<never>;
  Blob.prototype[name] = function (this: Blob): Promise<never> {
    return engineTask(read.call(this));
  };
}

Object.assign(Blob.prototype, {
  stream(this: Blob): ReadableStream<Uint8Array> {
    return toStream(once(() => this.arrayBuffer()));
  },
});
