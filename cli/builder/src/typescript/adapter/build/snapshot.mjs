// Decides how much of the application runs during the build, and makes the component.

import { spawnSync } from "node:child_process";
import { cpSync, existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { packageLoaders } from "./bundle.mjs";
import { closeFactory } from "./factory.mjs";
import { ADAPTER } from "./install.mjs";
import { BuildError, say } from "./report.mjs";

/** @typedef {{ uses: { what: string, where: string, module?: string }[], output: string[], failure?: string }} Report */

const RUN_MILLISECONDS = 30 * 60_000;
/** Every component imports these, so that all projects share one compiled engine in the cache. */
const INTERFACES = [
  ...["cli/environment", "filesystem/preopens", "filesystem/types", "http/outgoing-handler"].map((name) => `wasi:${name}@0.2.12`),
  "spin:sqlite/sqlite@3.0.0",
  "wasi:keyvalue/store@0.2.0-draft2",
  "wasi:keyvalue/atomics@0.2.0-draft2",
];
const IMPLIED = /^wasi:(io\/.*|http\/types|clocks\/monotonic-clock)@0\.2\.12$/;

/** Writes the world, with the project's wit/*.wit if it imports further interfaces. @param {string} directory @param {string} toolchain @param {string[]} used */
export function writeWit(directory, toolchain, used) {
  const further = used.filter((name) => !INTERFACES.includes(name) && !IMPLIED.test(name));
  cpSync(join(toolchain, "node_modules/@bytecodealliance/jco/lib/wit/builtin/0.2.12"), join(directory, "deps"), { recursive: true });
  const files = further.length > 0 && existsSync("wit") ? readdirSync("wit").filter((name) => name.endsWith(".wit")) : [];
  for (const name of files) cpSync(join("wit", name), join(directory, "deps", name));
  const packages = files.map((name) => readFileSync(join("wit", name), "utf8"));
  for (const name of further) {
    const id = name.replace(/\/[\w-]+@/, "@");
    const isKnown = /^wasi:.*@0\.2\.12$/.test(id) || packages.some((text) => text.includes(id));
    if (!isKnown) throw new BuildError(`the project imports ${name}; put a .wit file with "package ${id};" into wit/`);
  }
  const world = `world app {\n${[...INTERFACES, ...further].map((name) => `  import ${name};\n`).join("")}  export wasi:http/incoming-handler@0.2.12;\n}`;
  writeFileSync(join(directory, "world.wit"), `package euston:app;\n${world}\n${readFileSync(join(ADAPTER, "host.wit"), "utf8")}`);
  return packages;
}

/** @param {string} directory @param {string} toolchain @param {string} source @returns {Report} */
function attempt(directory, toolchain, source) {
  writeFileSync(join(directory, "app.js"), source);
  const args = [join(ADAPTER, "build/component.mjs"), toolchain];
  const { status, stdout, stderr, error } = spawnSync(process.execPath, args, { cwd: directory, encoding: "utf8", timeout: RUN_MILLISECONDS, maxBuffer: 1 << 28 });
  const line = /^euston-report:(.*)$/m.exec(stdout)?.[1];
  /** @type {Report | undefined} */
  const report = line && JSON.parse(line);
  if (report && (status === 0 || report.failure || report.uses.length > 0)) return report;
  throw new BuildError(`cannot make the component: ${error?.message ?? stderr.trim()}`);
}

/**
 * Writes app.wasm into the directory, which has wit/. The snapshot holds the started application if its top level uses nothing
 * of the deployment. Otherwise it holds the loaded packages that do not, or else only compiled code.
 * @param {string} directory @param {string} toolchain @param {import("./bundle.mjs").Bundle} bundle @param {string[]} variables
 */
export function snapshot(directory, toolchain, bundle, variables) {
  const settings = JSON.stringify({ variables, sources: bundle.sources, lines: bundle.lines });
  /** @param {string[]} [preload] */
  const run = (preload) => attempt(directory, toolchain, `${closeFactory(bundle.code, preload)}function eustonSettings() { return ${settings}; }\n`);

  const { uses, output, failure } = run();
  // A missing variable may cause a failure that the deployment will not have, but not one of this kind.
  if (failure && (uses.length === 0 || /^(Error: Cannot find module|.* (is native code|is compiled code|needs TCP sockets))/.test(failure))) {
    throw new BuildError([`the application failed to start: ${failure}`, ...output].join("\n"));
  }
  if (uses.length === 0) return output.forEach(say);

  const reasons = new Map(uses.toReversed().map(({ what, where }) => [what, where ? `${what} (${where})` : what]));
  say(`the top level uses ${[...reasons.values()].toReversed().slice(0, 5).join(", ")}, so it runs when a sandbox starts, and not during the build`);
  if (reasons.has("randomness")) say("each sandbox gets its own random values; a key that signs sessions or tokens must come from a variable");
  for (const preload of [packageLoaders(bundle, uses.map(({ module }) => module)), []]) {
    const report = run(preload);
    if (!report.failure && report.uses.length === 0) return;
  }
  throw new BuildError("the adapter's runtime failed to start");
}
