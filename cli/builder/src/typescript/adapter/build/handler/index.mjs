// Builds a handler: one component with the project and its packages.

import { existsSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { copyPackages, copyProject, OUTPUT, STAMP } from "../files.mjs";
import { ADAPTER, digest, readIfPresent } from "../install.mjs";
import { COMPONENT_FILES } from "../nest.mjs";
import { say } from "../report.mjs";
import { writeWit } from "../world.mjs";
import { bundle } from "./bundle.mjs";
import { snapshot } from "./snapshot.mjs";

/**
 * Returns the paths of the modules that the entry imports.
 * @param {string} entry @param {import("../packages/workspace.mjs").Layout} layout
 * @param {import("../listing.mjs").Listing} listing @param {string} toolchain @param {(name: string) => Promise<any>} load @param {string[]} variables
 */
export async function buildHandler(entry, layout, listing, toolchain, load, variables) {
  const bundled = await bundle(realpathSync(entry), layout.start, listing, toolchain, load);
  const settings = { variables, directory: join("/app", layout.start) };

  mkdirSync(OUTPUT, { recursive: true });
  const work = resolve(mkdtempSync(".euston/typescript-work-"));
  try {
    const wit = writeWit(join(work, "wit"), toolchain, bundled.interfaces, "handler");
    const scripts = [...COMPONENT_FILES, "host.wit", "build/component.mjs", "build/bindings.mjs", "build/nest.mjs", "build/handler/factory.mjs", "build/handler/snapshot.mjs", "build/world.mjs"].map((name) => readFileSync(join(ADAPTER, name)));
    const inputs = digest(bundled.code, bundled.lines, JSON.stringify(settings), toolchain, ...wit, ...scripts);
    if (readIfPresent(STAMP) !== inputs || !existsSync(join(OUTPUT, "app.wasm"))) {
      say(`compiling ${entry}`);
      snapshot(work, toolchain, bundled, settings);
      rmSync(STAMP, { force: true });
      renameSync(join(work, "app.wasm"), join(OUTPUT, "app.wasm"));
      writeFileSync(STAMP, inputs);
    }
  } finally {
    rmSync(work, { recursive: true });
  }
  for (const name of ["files", "shared"]) rmSync(join(OUTPUT, name), { recursive: true, force: true });
  if ("node:fs" in bundled.inputs) {
    copyProject(listing.files);
    copyPackages(bundled.readers, listing);
  }
  return Object.keys(bundled.inputs);
}
