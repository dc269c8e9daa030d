// Builds a TypeScript or JavaScript project. Run both steps in the project's directory:
//
//   node build.mjs --prepare ENTRY   installs the packages. No other step writes outside .euston/
//   node build.mjs ENTRY             builds the files that .euston/files.json lists into .euston/build/

import { existsSync, realpathSync, statSync } from "node:fs";
import { join, relative } from "node:path";
import { pathToFileURL } from "node:url";
import { buildHandler } from "./build/handler/index.mjs";
import { installToolchain } from "./build/install.mjs";
import { Listing } from "./build/listing.mjs";
import { adviseOn } from "./build/packages/advice.mjs";
import { prepare } from "./build/packages/index.mjs";
import { layoutOf } from "./build/packages/workspace.mjs";
import { buildProcess } from "./build/process/index.mjs";
import { BuildError, say } from "./build/report.mjs";
import { packageSettings } from "./build/settings.mjs";

/** @param {string | undefined} entry */
async function build(entry) {
  if (!entry || !existsSync(entry) || !statSync(entry).isFile()) throw new BuildError(`the entry file ${entry} does not exist; set \`entry\` under [build] in euston.toml`);
  const mode = process.env.EUSTON_MODE || "handler";
  if (mode !== "handler" && mode !== "process") throw new BuildError(`EUSTON_MODE is ${mode}, but must be handler or process`);
  const { followsProject } = packageSettings();
  const [layout, listing] = [layoutOf(entry, followsProject), Listing.read(followsProject)];
  const refusal = listing.whyRefused(relative(".", realpathSync(entry)));
  if (refusal) throw new BuildError(`the image cannot have the entry file ${entry}: ${refusal}`);
  const toolchain = realpathSync(installToolchain());
  const { default: load } = await import(pathToFileURL(join(toolchain, "import.mjs")).href);
  const variables = (process.env.EUSTON_VARIABLES ?? "").split(",").filter(Boolean).sort();
  const modules = await (mode === "process" ? buildProcess : buildHandler)(entry, layout, listing, toolchain, load, variables);
  adviseOn(modules, listing, followsProject);
}

try {
  const [major, minor] = process.versions.node.split(".").map(Number);
  if (major < 20 || (major === 20 && minor < 19)) throw new BuildError(`the build needs Node.js 20.19 or later, but this is ${process.version}`);
  if (process.argv[2] === "--prepare") prepare(process.argv[3] ?? "");
  else await build(process.argv[2]);
} catch (error) {
  say(`error: ${error instanceof BuildError ? "" : "the build failed: "}${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}
