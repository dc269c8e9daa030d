// What replaces Node.js's modules, and which packages cannot work in a sandbox.

import { existsSync } from "node:fs";
import { builtinModules } from "node:module";
import { join, relative } from "node:path";
import { ADAPTER, readIfPresent } from "./install.mjs";

/** @typedef {"handler" | "process"} Mode */

/** jco-std's versions of Node.js's modules. The package exports only some of its files. */
const STANDARD_MODULES = "node_modules/@bytecodealliance/jco-std/dist/wasi/0.2.x/node/24.x.x";

/** Importing one of these works, but each of its functions throws. */
export const MISSING_MODULES = ["child_process", "dgram", "domain", "http2", "inspector", "inspector/promises", "repl", "trace_events", "wasi"];

/** The CommonJS exports of a module. Those that are not listed come from unenv. @type {Record<string, string>} */
const BUILTINS = {
  ...Object.fromEntries(["buffer", "crypto", "fs", "process", "readline", "stream", "util", "zlib"].map((name) => [name, `require("./node/${name}.ts").default`])),
  console: "console",
  events: `require("events/events.js")`,
  "fs/promises": `require("node:fs").promises`,
  http: `require("./node/http.ts").http`,
  https: `require("./node/http.ts").https`,
  path: `Object.assign(require("path-browserify"), { toNamespacedPath: (path) => path })`,
  "path/posix": `require("node:path")`,
  "readline/promises": `require("node:readline").promises`,
  "stream/promises": `require("node:stream").promises`,
  "stream/web": "globalThis",
  string_decoder: `{ ...require("#std/string-decoder.js") }`,
  timers: "{ setTimeout, setInterval, setImmediate, clearTimeout, clearInterval, clearImmediate }",
  "util/types": `require("node:util").types`,
};

/** @type {Record<Mode, Record<string, string>>} */
const MODE_BUILTINS = {
  handler: {
    async_hooks: `require("./handler/node/async_hooks.ts").default`,
    cluster: `{ ...require("unenv/node/cluster").default, isPrimary: false, isMaster: false, isWorker: true }`,
    module: `{ builtinModules: ${JSON.stringify(builtinModules)}, createRequire: () => globalThis.require }`,
    "timers/promises": `{ setTimeout: (delay, value) => new Promise((done) => setTimeout(done, delay, value)), setImmediate: (value) => new Promise((done) => setImmediate(done, value)) }`,
  },
  process: {
    ...Object.fromEntries("async_hooks cluster diagnostics_channel dns events module net os perf_hooks sqlite stream timers tls tty util v8 vm worker_threads".split(" ").map((name) => [name, `require("./process/node/${name}.ts").default`])),
    ...Object.fromEntries(["dns", "timers"].map((name) => [`${name}/promises`, `require("node:${name}").promises`])),
    ...Object.fromEntries(MISSING_MODULES.map((name) => [name, `require("./node/missing.ts").constantsOf("${name}", require("unenv/node/${name}").default)`])),
    inspector: `{ ...require("./node/missing.ts").missingMembers("inspector", "open close waitForDebugger Session"), url() {} }`,
    assert: `require("#std/assert/index.js").default`,
    "assert/strict": `require("node:assert").strict`,
    path: `require("#std/path.js").createPath({ initialCwd: () => process.cwd(), getEnvironment: () => [] })`,
    "path/win32": `require("node:path").win32`,
    "stream/consumers": `{ ...require("#std/stream/consumers.js") }`,
    sys: `require("node:util")`,
    url: `require("./process/node/url.ts").default`,
  },
};

/** Replaces the package of this name. */
export const ABORT_CONTROLLER = "module.exports = Object.assign(AbortController, { AbortController, AbortSignal });";

/** The exports of the packages that a process gets from the adapter. @type {Record<string, string>} */
export const PROCESS_PACKAGES = {
  "better-sqlite3": `require("./process/sqlite/better-sqlite3.ts").default`,
  "fs-ext": `require("./process/fs-ext.ts").default`,
  sqlite3: `require("./process/sqlite/sqlite3.ts").default`,
  "thread-stream": `require("./process/thread-stream.ts").default`,
  // The build has already done their work.
  ...Object.fromEntries(["ts-node/register", "ts-node/register/transpile-only", "tsx/cjs", "tsconfig-paths/register", "source-map-support/register"].map((name) => [name, "{}"])),
};

const NEEDS_SOCKETS = /^(pg|postgres|mysql2?|mariadb|mssql|mongodb|mongoose|redis|ioredis|amqplib|kafkajs)$/;
const NEEDS_WEBSOCKETS = /^(ws|socket\.io|@hono\/node-ws)$/;
/** Completes a sentence about the package. @type {[RegExp, string][]} */
const UNSUPPORTED = [
  [/^(better-sqlite3|sqlite3|fs-ext|node:sqlite)$/, 'needs mode = "process" under [sandbox] in euston.toml'],
  [/^bun:sqlite$/, "is native code; use better-sqlite3 or node:sqlite"],
  [/^(bun|cloudflare)(:|$)/, "belongs to another runtime"],
];
/** In a process, the adapter replaces their native code. */
export const NATIVE_PASSWORDS = /^(@node-rs\/)?(bcrypt|argon2)$/;
const NATIVE_LOADERS = ["bindings", "node-gyp-build", "node-addon-api", "prebuild-install", "@mapbox/node-pre-gyp", "detect-libc"];

/** Express loads these by a computed name, which the bundler cannot follow. */
export const VIEW_ENGINES = ["ejs", "pug", "jade", "hbs", "hjs", "twig"];

/** The source that replaces a module of Node.js, if the specifier names one. @param {string} specifier @param {Mode} mode */
export function builtinSource(specifier, mode) {
  const name = specifier.replace(/^node:/, "").replace(/^(process|string_decoder)\/$/, "$1");
  if (!(builtinModules.includes(name) || (specifier === "node:sqlite" && mode === "process")) || name.startsWith("_")) return undefined;
  return { name, source: `module.exports = ${MODE_BUILTINS[mode][name] ?? BUILTINS[name] ?? `require("unenv/node/${name}").default`};` };
}

/** @param {string} specifier */
export function packageName(specifier) {
  return specifier.split("/", specifier.startsWith("@") ? 2 : 1).join("/");
}

/** Whether the adapter replaces this import. The package's other exports work on Node.js's messages. @param {string} specifier @param {string} importer */
export function isPlainHonoServer(specifier, importer) {
  return specifier === "@hono/node-server" && !/getRequestListener|RequestError|upgradeWebSocket|\bwebsocket\s*[:,}]/.test(readIfPresent(importer));
}

/**
 * Resolves `#std/FILE`, and `#mode/FILE`, with which the adapter's shared code imports from handler/ or process/.
 * @param {Mode} mode @param {string} toolchain @returns {import("esbuild").Plugin}
 */
export function modePlugin(mode, toolchain) {
  return {
    name: "mode",
    setup(build) {
      build.onResolve({ filter: /^#mode\// }, ({ path, importer }) => (importer.startsWith(ADAPTER) ? { path: join(ADAPTER, path.replace("#mode", mode)) } : undefined));
      build.onResolve({ filter: /^#std\// }, ({ path, resolveDir }) => (join(resolveDir, "/").startsWith(ADAPTER) ? { path: join(toolchain, path.replace("#std", STANDARD_MODULES)) } : undefined));
    },
  };
}

/**
 * Why an import cannot work, if that is known.
 * @param {string} specifier @param {string} file What it resolves to, or empty. @param {Mode} mode
 * @param {boolean} [mayFallBack] Accepts a native package, because its loader may handle a missing binary.
 */
export function whyUnsupported(specifier, file, mode, mayFallBack = false) {
  if (/\.(node|wasm)$/.test(file)) return `${relative(".", file)} is compiled code, which the JavaScript engine cannot load`;
  const name = packageName(specifier);
  if (mode === "handler" && NEEDS_SOCKETS.test(name)) return `${name} needs TCP sockets, which a handler lacks; set mode = "process" under [sandbox] in euston.toml`;
  if (mode === "handler" && name === "@prisma/client") return `${name} needs WebAssembly, which a handler lacks; set mode = "process" under [sandbox] in euston.toml`;
  if (mode === "handler" && NEEDS_WEBSOCKETS.test(name)) return `${name} needs WebSockets, which a handler lacks; set mode = "process" under [sandbox] in euston.toml`;
  if (NATIVE_PASSWORDS.test(name)) return mode === "handler" ? `${name} is native code; it works with mode = "process" under [sandbox] in euston.toml` : undefined;
  const known = UNSUPPORTED.find(([pattern]) => pattern.test(name));
  if (known) return `${name} ${known[1]}`;
  const marker = `/node_modules/${name}/`;
  const isRefused = !mayFallBack && file.includes(marker) && isNative(file.slice(0, file.lastIndexOf(marker) + marker.length));
  return isRefused ? `${name} is native code, which a sandbox cannot load; use a package in pure JavaScript` : undefined;
}

/** @param {string} root A package's directory. */
export function isNative(root) {
  const { dependencies = {}, napi } = JSON.parse(readIfPresent(join(root, "package.json")) || "{}");
  return Boolean(napi) || existsSync(join(root, "binding.gyp")) || NATIVE_LOADERS.some((loader) => loader in dependencies);
}
