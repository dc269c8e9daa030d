// What replaces Node.js's modules, and which packages cannot work in a sandbox.

import { existsSync } from "node:fs";
import { builtinModules } from "node:module";
import { join, relative } from "node:path";
import { ADAPTER, readIfPresent } from "./install.mjs";

/** @typedef {"handler" | "process"} Mode */

/** The CommonJS exports of a module. Those that are not listed come from unenv. @type {Record<string, string>} */
const BUILTINS = {
  ...Object.fromEntries(["buffer", "crypto", "fs", "process", "stream", "util", "zlib"].map((name) => [name, `require("./node/${name}.ts").default`])),
  cluster: `{ ...require("unenv/node/cluster").default, isPrimary: false, isMaster: false, isWorker: true }`,
  console: "console",
  events: `require("events/events.js")`,
  "fs/promises": `require("node:fs").promises`,
  http: `require("./node/http.ts").withProtocol("http:")`,
  https: `require("./node/http.ts").withProtocol("https:")`,
  path: `Object.assign(require("path-browserify"), { toNamespacedPath: (path) => path })`,
  "path/posix": `require("node:path")`,
  "stream/promises": `require("node:stream").promises`,
  "stream/web": "globalThis",
  string_decoder: `require("string_decoder/lib/string_decoder.js")`,
  timers: "{ setTimeout, setInterval, setImmediate, clearTimeout, clearInterval, clearImmediate }",
};

/** @type {Record<Mode, Record<string, string>>} */
const MODE_BUILTINS = {
  handler: {
    async_hooks: `require("./handler/node/async_hooks.ts").default`,
    module: `{ builtinModules: ${JSON.stringify(builtinModules)}, createRequire: () => globalThis.require }`,
    "timers/promises": `{ setTimeout: (delay, value) => new Promise((done) => setTimeout(done, delay, value)), setImmediate: (value) => new Promise((done) => setImmediate(done, value)) }`,
  },
  process: {
    ...Object.fromEntries(["async_hooks", "diagnostics_channel", "dns", "module", "net", "readline", "timers", "tls", "tty"].map((name) => [name, `require("./process/node/${name}.ts").default`])),
    ...Object.fromEntries(["dns", "readline", "timers"].map((name) => [`${name}/promises`, `require("node:${name}").promises`])),
    os: `{ ...require("unenv/node/os").default, hostname: () => process.env.HOSTNAME ?? "localhost", availableParallelism: () => 1,
      cpus: () => require("unenv/node/os").cpus().slice(0, 1), totalmem: () => Number(process.env.EUSTON_MEMORY_LIMIT),
      freemem: () => Number(process.env.EUSTON_MEMORY_LIMIT) - process.memoryUsage().rss }`,
  },
};

/** Replaces the package of this name. */
export const ABORT_CONTROLLER = "module.exports = Object.assign(AbortController, { AbortController, AbortSignal });";

const DATABASE = 'use the replicated database: import { db } from "euston"';
const NEEDS_SOCKETS = /^(pg|postgres|mysql2?|mariadb|mssql|mongodb|mongoose|redis|ioredis|amqplib|kafkajs)$/;
/** Completes a sentence about the package. @type {[RegExp, string][]} */
const UNSUPPORTED = [
  [/^(better-sqlite3|sqlite3|node:sqlite|bun:sqlite)$/, `is native code; ${DATABASE}`],
  [/^(bcrypt|argon2)$/, "is native code; bcryptjs works without it, but slowly"],
  [/^@prisma\/client$/, `needs a native or WebAssembly engine; ${DATABASE}`],
  [/^(ws|socket\.io|@hono\/node-ws)$/, "needs WebSockets, which a sandbox cannot accept; use server-sent events"],
  [/^(bun|cloudflare)(:|$)/, "belongs to another runtime"],
];
const NATIVE_LOADERS = ["bindings", "node-gyp-build", "node-addon-api", "prebuild-install", "@mapbox/node-pre-gyp", "detect-libc"];

/** Express loads these by a computed name, which the bundler cannot follow. */
export const VIEW_ENGINES = ["ejs", "pug", "jade", "hbs", "hjs", "twig"];

/** The source that replaces a module of Node.js, if the specifier names one. @param {string} specifier @param {Mode} mode */
export function builtinSource(specifier, mode) {
  const name = specifier.replace(/^node:/, "").replace(/^process\/$/, "process");
  if (!builtinModules.includes(name) || name.startsWith("_")) return undefined;
  return { name, source: `module.exports = ${MODE_BUILTINS[mode][name] ?? BUILTINS[name] ?? `require("unenv/node/${name}").default`};` };
}

/** @param {string} specifier */
export function packageName(specifier) {
  return specifier.split("/", specifier.startsWith("@") ? 2 : 1).join("/");
}

/** Whether the adapter replaces this import. The package's other exports work on Node.js's messages. @param {string} specifier @param {string} importer */
export function isPlainHonoServer(specifier, importer) {
  return specifier === "@hono/node-server" && !/getRequestListener|RequestError|upgradeWebSocket/.test(readIfPresent(importer));
}

/** Resolves `#mode/FILE`, with which the adapter's shared code imports from handler/ or process/. @param {Mode} mode @returns {import("esbuild").Plugin} */
export function modePlugin(mode) {
  return {
    name: "mode",
    setup: (build) => build.onResolve({ filter: /^#mode\// }, ({ path, importer }) => (importer.startsWith(ADAPTER) ? { path: join(ADAPTER, path.replace("#mode", mode)) } : undefined)),
  };
}

/** Why an import cannot work, if that is known. @param {string} specifier @param {string} file What it resolves to, or empty. @param {Mode} mode */
export function whyUnsupported(specifier, file, mode) {
  if (/\.(node|wasm)$/.test(file)) return `${relative(".", file)} is compiled code, which the JavaScript engine cannot load`;
  const name = packageName(specifier);
  if (mode === "handler" && NEEDS_SOCKETS.test(name)) return `${name} needs TCP sockets, which a handler lacks; set mode = "process" under [sandbox] in euston.toml`;
  const known = UNSUPPORTED.find(([pattern]) => pattern.test(name));
  if (known) return `${name} ${known[1]}`;
  const marker = `/node_modules/${name}/`;
  if (!file.includes(marker)) return undefined;
  const root = file.slice(0, file.lastIndexOf(marker) + marker.length);
  const { dependencies = {}, napi } = JSON.parse(readIfPresent(join(root, "package.json")) || "{}");
  const isNative = napi || existsSync(join(root, "binding.gyp")) || NATIVE_LOADERS.some((loader) => loader in dependencies);
  return isNative ? `${name} is native code, which a sandbox cannot load; use a package in pure JavaScript` : undefined;
}
