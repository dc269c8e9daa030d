// Turns a bundle into a component. It runs as a process of its own, because the engine's output goes to its standard output.
// The argument is the toolchain's directory. The working directory has app.js and wit/, and gets app.wasm.

import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { deserialize, serialize } from "node:v8";
import { editBindings } from "./bindings.mjs";
import { editEngine } from "./engine.mjs";
import { digest } from "./install.mjs";

const [toolchain, directory] = [process.argv[2], process.cwd()];
const cache = join(toolchain, "cache");
const { default: load } = await import(pathToFileURL(join(toolchain, "import.mjs")).href);
// ComponentizeJS reads the WIT files through this shim, which has no directories by default.
(await load("@bytecodealliance/preview2-shim/filesystem"))._addPreopen("/", "/");
/** @type {typeof import("@bytecodealliance/componentize-js")} */
const { componentize } = await load("@bytecodealliance/componentize-js");

/** Adding a world's bindings to the engine takes most of a build's time, and depends only on the WIT files. @template T @param {() => T} splice @returns {T} */
function cached(splice) {
  const files = readdirSync("wit", { recursive: true, encoding: "utf8" }).filter((path) => path.endsWith(".wit"));
  const path = join(cache, `engine-${digest(...files.sort().map((file) => readFileSync(join("wit", file))))}`);
  if (existsSync(path)) return deserialize(readFileSync(path));
  const result = splice();
  mkdirSync(cache, { recursive: true });
  const partial = `${path}.${randomUUID()}`;
  writeFileSync(partial, serialize(result), { flush: true });
  renameSync(partial, path);
  return result;
}

const { splicer } = await load("./node_modules/@bytecodealliance/componentize-js/lib/spidermonkey-embedding-splicer.js");
const { spliceBindings, stubWasi } = splicer;
splicer.spliceBindings = (/** @type {unknown[]} */ ...args) => {
  const result = cached(() => spliceBindings(...args));
  return { ...result, jsBindings: editBindings(result.jsBindings) };
};
splicer.stubWasi = (/** @type {Uint8Array} */ module, /** @type {unknown[]} */ ...args) => editEngine(module, (renamed) => stubWasi(renamed, ...args));

try {
  // The snapshot tool keeps the compiled engine in this cache. The portable baseline interpreter is faster than the default one.
  const env = { XDG_CACHE_HOME: cache, ENABLE_PBL: "1" };
  const { component } = await componentize({ sourcePath: join(directory, "app.js"), witPath: join(directory, "wit"), env });
  writeFileSync(join(directory, "app.wasm"), component);
} catch (error) {
  process.stderr.write(String(/** @type {Error} */ (error).message));
  process.exitCode = 1;
}
