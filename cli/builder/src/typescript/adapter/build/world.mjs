// Writes a component's world, and runs the tool that makes the component.

import { spawnSync } from "node:child_process";
import { cpSync, existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ADAPTER } from "./install.mjs";
import { BuildError } from "./report.mjs";

/** @typedef {import("./modules.mjs").Mode} Mode */

const EXPORTS = { handler: "wasi:http/incoming-handler@0.2.12", process: "wasi:cli/run@0.2.12" };
const RUN_MILLISECONDS = 30 * 60_000;
/** Every component imports these, so that all projects share one compiled engine in the cache. */
const INTERFACES = [
  ...["cli/environment", "filesystem/preopens", "filesystem/types", "http/outgoing-handler"].map((name) => `wasi:${name}@0.2.12`),
  "spin:sqlite/sqlite@3.0.0",
  "wasi:keyvalue/store@0.2.0-draft2",
  "wasi:keyvalue/atomics@0.2.0-draft2",
];
const IMPLIED = /^wasi:(io\/.*|http\/types|clocks\/monotonic-clock)@0\.2\.12$/;

/** Writes the world, with the project's wit/*.wit if it imports further interfaces. @param {string} directory @param {string} toolchain @param {string[]} used @param {Mode} mode */
export function writeWit(directory, toolchain, used, mode) {
  const further = used.filter((name) => !INTERFACES.includes(name) && !IMPLIED.test(name));
  cpSync(join(toolchain, "node_modules/@bytecodealliance/jco/lib/wit/builtin/0.2.12"), join(directory, "deps"), { recursive: true });
  if (mode === "process") for (const name of ["files", "process"]) cpSync(join(ADAPTER, `process/${name}.wit`), join(directory, `deps/euston-${name}.wit`));
  cpSync(join(ADAPTER, "components/components.wit"), join(directory, "deps/euston-components.wit"));
  const unknown = further.filter((name) => !/^(wasi:.*@0\.2\.12$|euston:components\/)/.test(name) && !(mode === "process" && /^euston:(files|process)\//.test(name)));
  const files = unknown.length > 0 && existsSync("wit") ? readdirSync("wit").filter((name) => name.endsWith(".wit")) : [];
  for (const name of files) cpSync(join("wit", name), join(directory, "deps", name));
  const packages = files.map((name) => readFileSync(join("wit", name), "utf8"));
  for (const name of unknown) {
    const id = name.replace(/\/[\w-]+@/, "@");
    if (!packages.some((text) => text.includes(id))) throw new BuildError(`the project imports ${name}; put a .wit file with "package ${id};" into wit/`);
  }
  const world = `world app {\n${[...INTERFACES, ...further].map((name) => `  import ${name};\n`).join("")}  export ${EXPORTS[mode]};\n}`;
  writeFileSync(join(directory, "world.wit"), `package euston:app;\n${world}\n${readFileSync(join(ADAPTER, "host.wit"), "utf8")}`);
  return packages;
}

/**
 * Writes app.wasm into the directory, which has wit/, unless there is a problem. The report is what the source has printed as such.
 * @param {string} directory @param {string} toolchain @param {string} source @param {Mode} mode
 * @param {string[]} [omitted] Interfaces of the world that the component must not import. @returns {{ report: any, problem?: string }}
 */
export function componentize(directory, toolchain, source, mode, omitted = []) {
  writeFileSync(join(directory, "app.js"), source);
  const args = [join(ADAPTER, "build/component.mjs"), toolchain, mode, ...omitted];
  const { status, stdout, stderr, error } = spawnSync(process.execPath, args, { cwd: directory, encoding: "utf8", timeout: RUN_MILLISECONDS, maxBuffer: 1 << 28 });
  const line = /^euston-report:(.*)$/m.exec(stdout)?.[1];
  return { report: line && JSON.parse(line), problem: status === 0 ? undefined : (error?.message ?? (stderr.trim() || "the tool was killed")) };
}
