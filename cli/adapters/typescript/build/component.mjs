// Turns a bundle into a component. It runs as a process of its own, because the engine's output goes to its standard output.
// Arguments: the toolchain's directory, and a directory with app.js and wit/, which gets app.wasm.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { restoreRandomGet } from "./random-get.mjs";

const [toolchain, directory] = process.argv.slice(2);
const { default: load } = await import(pathToFileURL(join(toolchain, "import.mjs")).href);
// ComponentizeJS reads the WIT files through this shim, which has no directories by default.
(await load("@bytecodealliance/preview2-shim/filesystem"))._addPreopen("/", "/");
/** @type {typeof import("@bytecodealliance/componentize-js")} */
const { componentize } = await load("@bytecodealliance/componentize-js");
try {
  // The snapshot tool keeps the compiled engine in this cache.
  const env = { XDG_CACHE_HOME: join(toolchain, "cache") };
  const { component } = await componentize({ sourcePath: join(directory, "app.js"), witPath: join(directory, "wit"), env });
  writeFileSync(join(directory, "app.wasm"), restoreRandomGet(component));
} catch (error) {
  process.stderr.write(String(/** @type {Error} */ (error).message));
  process.exitCode = 1;
}
