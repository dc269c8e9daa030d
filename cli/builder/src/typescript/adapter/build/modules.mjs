// What replaces Node.js's modules, and which packages cannot work in a sandbox.

import { existsSync } from "node:fs";
import { builtinModules } from "node:module";
import { join } from "node:path";
import { readIfPresent } from "./install.mjs";

/** The CommonJS exports of a module. Those that are not listed come from unenv. @type {Record<string, string>} */
const BUILTINS = {
  ...Object.fromEntries(["async_hooks", "buffer", "crypto", "fs", "process", "stream", "util", "zlib"].map((name) => [name, `require("./node/${name}.ts").default`])),
  cluster: `{ ...require("unenv/node/cluster").default, isPrimary: false, isMaster: false, isWorker: true }`,
  console: "console",
  events: `require("events/events.js")`,
  "fs/promises": `require("node:fs").promises`,
  http: `require("./node/http.ts").withProtocol("http:")`,
  https: `require("./node/http.ts").withProtocol("https:")`,
  module: `{ builtinModules: ${JSON.stringify(builtinModules)}, createRequire: () => globalThis.require }`,
  path: `Object.assign(require("path-browserify"), { toNamespacedPath: (path) => path })`,
  "path/posix": `require("node:path")`,
  "stream/promises": `require("node:stream").promises`,
  "stream/web": "globalThis",
  string_decoder: `require("string_decoder/lib/string_decoder.js")`,
  timers: "{ setTimeout, setInterval, setImmediate, clearTimeout, clearInterval, clearImmediate }",
  "timers/promises": `{ setTimeout: (delay, value) => new Promise((done) => setTimeout(done, delay, value)), setImmediate: (value) => new Promise((done) => setImmediate(done, value)) }`,
};

const DATABASE = 'use the replicated database: import { db } from "euston"';
const SOCKETS = "needs TCP sockets, which JavaScript in a sandbox lacks; use a client that speaks HTTP";
/** Completes a sentence about the package. @type {[RegExp, string][]} */
const UNSUPPORTED = [
  [/^(better-sqlite3|sqlite3|node:sqlite|bun:sqlite)$/, `is native code; ${DATABASE}`],
  [/^(bcrypt|argon2)$/, "is native code; bcryptjs works without it, but slowly"],
  [/^@prisma\/client$/, `needs a native or WebAssembly engine; ${DATABASE}`],
  [/^(pg|postgres|mysql2?|mariadb|mssql|mongodb|mongoose|redis|ioredis|amqplib|kafkajs)$/, `${SOCKETS}, or ${DATABASE}`],
  [/^(ws|socket\.io|@hono\/node-ws)$/, "needs WebSockets, which a sandbox cannot accept; use server-sent events"],
  [/^(bun|cloudflare)(:|$)/, "belongs to another runtime"],
];
const NATIVE_LOADERS = ["bindings", "node-gyp-build", "node-addon-api", "prebuild-install", "@mapbox/node-pre-gyp", "detect-libc"];

/** Express loads these by a computed name, which the bundler cannot follow. */
export const VIEW_ENGINES = ["ejs", "pug", "jade", "hbs", "hjs", "twig"];

/** The source that replaces a module of Node.js, if the specifier names one. @param {string} specifier */
export function builtinSource(specifier) {
  const name = specifier.replace(/^node:/, "").replace(/^process\/$/, "process");
  if (!builtinModules.includes(name) || name.startsWith("_")) return undefined;
  return { name, source: `module.exports = ${BUILTINS[name] ?? `require("unenv/node/${name}").default`};` };
}

/** @param {string} specifier */
export function packageName(specifier) {
  return specifier.split("/", specifier.startsWith("@") ? 2 : 1).join("/");
}

/** Why a package cannot work, if that is known. @param {string} name @param {string} file One of its files, or empty. */
export function whyUnsupported(name, file) {
  const known = UNSUPPORTED.find(([pattern]) => pattern.test(name));
  if (known) return `${name} ${known[1]}`;
  const marker = `/node_modules/${name}/`;
  if (!file.includes(marker)) return undefined;
  const root = file.slice(0, file.lastIndexOf(marker) + marker.length);
  const { dependencies = {}, napi } = JSON.parse(readIfPresent(join(root, "package.json")) || "{}");
  const isNative = napi || existsSync(join(root, "binding.gyp")) || NATIVE_LOADERS.some((loader) => loader in dependencies);
  return isNative ? `${name} is native code, which a sandbox cannot load; use a package in pure JavaScript` : undefined;
}
