// Builds a TypeScript or JavaScript project into .euston/build/. Run in the project's directory: node build.mjs ENTRY

import { existsSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { bundle } from "./build/bundle.mjs";
import { copyFiles } from "./build/files.mjs";
import { ADAPTER, digest, installPackages, installToolchain, readIfPresent } from "./build/install.mjs";
import { BuildError, say } from "./build/report.mjs";
import { snapshot, writeWit } from "./build/snapshot.mjs";

const OUTPUT = ".euston/build";
const STAMP = ".euston/typescript-inputs";

/** @param {string | undefined} entry */
async function build(entry) {
  const [major, minor] = process.versions.node.split(".").map(Number);
  if (major < 20 || (major === 20 && minor < 19)) throw new BuildError(`the build needs Node.js 20.19 or later, but this is ${process.version}`);
  if (!entry || !existsSync(entry) || !statSync(entry).isFile()) throw new BuildError(`the entry file ${entry} does not exist; set \`entry\` under [build] in euston.toml`);
  const toolchain = realpathSync(installToolchain());
  installPackages();
  const { default: load } = await import(pathToFileURL(join(toolchain, "import.mjs")).href);
  const bundled = await bundle(realpathSync(entry), toolchain, load);
  const variables = (process.env.EUSTON_VARIABLES ?? "").split(",").filter(Boolean).sort();

  mkdirSync(OUTPUT, { recursive: true });
  const work = resolve(mkdtempSync(".euston/typescript-work-"));
  try {
    const wit = writeWit(join(work, "wit"), toolchain, bundled.interfaces);
    const scripts = ["host.wit", "build/component.mjs", "build/bindings.mjs", "build/engine.mjs", "build/factory.mjs", "build/snapshot.mjs"].map((name) => readFileSync(join(ADAPTER, name)));
    const inputs = digest(bundled.code, bundled.lines, variables.join(), toolchain, ...wit, ...scripts);
    if (readIfPresent(STAMP) !== inputs || !existsSync(join(OUTPUT, "app.wasm"))) {
      say(`compiling ${entry}`);
      snapshot(work, toolchain, bundled, variables);
      rmSync(STAMP, { force: true });
      renameSync(join(work, "app.wasm"), join(OUTPUT, "app.wasm"));
      writeFileSync(STAMP, inputs);
    }
  } finally {
    rmSync(work, { recursive: true });
  }
  for (const name of ["files", "shared"]) rmSync(join(OUTPUT, name), { recursive: true, force: true });
  if ("node:fs" in bundled.inputs) copyFiles(OUTPUT, bundled.readers);
}

try {
  await build(process.argv[2]);
} catch (error) {
  say(`error: ${error instanceof BuildError ? "" : "the build failed: "}${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}
