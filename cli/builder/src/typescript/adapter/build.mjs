// Builds a TypeScript or JavaScript project into .euston/build/. Run in the project's directory: node build.mjs ENTRY

import { existsSync, realpathSync, statSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { buildHandler } from "./build/handler/index.mjs";
import { installPackages, installToolchain } from "./build/install.mjs";
import { buildProcess } from "./build/process/index.mjs";
import { BuildError, say } from "./build/report.mjs";

/** @param {string | undefined} entry */
async function build(entry) {
  const [major, minor] = process.versions.node.split(".").map(Number);
  if (major < 20 || (major === 20 && minor < 19)) throw new BuildError(`the build needs Node.js 20.19 or later, but this is ${process.version}`);
  if (!entry || !existsSync(entry) || !statSync(entry).isFile()) throw new BuildError(`the entry file ${entry} does not exist; set \`entry\` under [build] in euston.toml`);
  const mode = process.env.EUSTON_MODE || "handler";
  if (mode !== "handler" && mode !== "process") throw new BuildError(`EUSTON_MODE is ${mode}, but must be handler or process`);
  const toolchain = realpathSync(installToolchain());
  installPackages();
  const { default: load } = await import(pathToFileURL(join(toolchain, "import.mjs")).href);
  const variables = (process.env.EUSTON_VARIABLES ?? "").split(",").filter(Boolean).sort();
  await (mode === "process" ? buildProcess : buildHandler)(entry, toolchain, load, variables);
}

try {
  await build(process.argv[2]);
} catch (error) {
  say(`error: ${error instanceof BuildError ? "" : "the build failed: "}${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}
