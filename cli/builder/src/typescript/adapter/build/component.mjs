// Turns a bundle into a component. It runs as a process of its own, because the engine's output goes to its standard output.
// The arguments are the toolchain's directory, the mode, and the interfaces to omit. The working directory has app.js and wit/, and gets app.wasm.

import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { deserialize, serialize } from "node:v8";
import { editBindings } from "./bindings.mjs";
import { withGrownHeap } from "./heap.mjs";
import { digest } from "./install.mjs";
import { nestComponents } from "./nest.mjs";
import { addHooks, HOOK_BINDINGS } from "./process/hooks.mjs";
import { stubsOf } from "./stubs.mjs";

const [toolchain, mode, ...omitted] = process.argv.slice(2);
const directory = process.cwd();
const cache = join(toolchain, "cache");
const { default: load } = await import(pathToFileURL(join(toolchain, "import.mjs")).href);
// ComponentizeJS reads the WIT files through this shim, which has no directories by default.
(await load("@bytecodealliance/preview2-shim/filesystem"))._addPreopen("/", "/");
const { splicer } = await withGrownHeap(() => load("./node_modules/@bytecodealliance/componentize-js/lib/spidermonkey-embedding-splicer.js"));
/** @type {typeof import("@bytecodealliance/componentize-js")} */
const { componentize } = await load("@bytecodealliance/componentize-js");

/** Adding a world's bindings to the engine takes most of a build's time, and depends only on it and the WIT files. @template T @param {Uint8Array} engine @param {() => T} splice @returns {T} */
function cached(engine, splice) {
  const files = readdirSync("wit", { recursive: true, encoding: "utf8" }).filter((path) => path.endsWith(".wit"));
  const path = join(cache, `engine-${digest(engine, ...files.sort().map((file) => readFileSync(join("wit", file))))}`);
  if (existsSync(path)) return deserialize(readFileSync(path));
  const result = splice();
  mkdirSync(cache, { recursive: true });
  const partial = `${path}.${randomUUID()}`;
  writeFileSync(partial, serialize(result), { flush: true });
  renameSync(partial, path);
  return result;
}

const { spliceBindings } = splicer;
splicer.spliceBindings = (/** @type {Buffer} */ original, /** @type {unknown[]} */ ...args) => {
  const engine = mode === "process" ? addHooks(original) : original;
  const result = cached(engine, () => spliceBindings(engine, ...args));
  return { ...result, jsBindings: editBindings(result.jsBindings) + (mode === "process" ? HOOK_BINDINGS : "") };
};

const wasmTools = await load("./node_modules/@bytecodealliance/jco-transpile/dist/wasm-tools-component.js");
const { componentNew, parse } = wasmTools.tools;
wasmTools.tools.componentNew = (/** @type {Uint8Array} */ engine, /** @type {unknown[]} */ adapters) => componentNew(engine, [...adapters, ...stubsOf(engine, omitted).map(({ name, text }) => [name, parse(text)])]);

try {
  // The snapshot tool keeps the compiled engine in this cache. The portable baseline interpreter is faster than the default one.
  const env = { XDG_CACHE_HOME: cache, ENABLE_PBL: "1" };
  const { component } = await componentize({ sourcePath: join(directory, "app.js"), witPath: join(directory, "wit"), env, disableFeatures: ["fetch-event"] });
  writeFileSync(join(directory, "app.wasm"), nestComponents(Buffer.from(component)));
} catch (error) {
  process.stderr.write(String(/** @type {Error} */ (error).message));
  process.exitCode = 1;
}
