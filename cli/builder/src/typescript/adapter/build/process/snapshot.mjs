// Makes the component of a process: the adapter's runtime, and the packages that the entry imports.

import { writeFileSync } from "node:fs";
import { builtinModules } from "node:module";
import { join } from "node:path";
import { ADAPTER } from "../install.mjs";
import { ABORT_CONTROLLER, builtinSource, modePlugin, PROCESS_PACKAGES } from "../modules.mjs";
import { BuildError, say, warn } from "../report.mjs";
import { INTERFACE, RESOLUTION } from "../sources.mjs";
import { componentize, writeWit } from "../world.mjs";
import { chooseLibraries, libraryFiles } from "./libraries.mjs";
import { PASSWORD_MODULES } from "./passwords.mjs";

/** @typedef {{ entry: string, directory: string, variables: string[], preload: string[], interfaces: string[], hasSockets: boolean, connectsOutside: boolean, hasServer: boolean, hasIntl: boolean }} Settings */
/** @typedef {{ names: string[], patterns: string[] }} Reads The variables that the packages read while they are evaluated. */

/** @type {Reads} */
export const NO_READS = { names: [], patterns: [] };

/** The engine always has these bindings. A component imports them only if it needs them, because they change how a pod runs. */
const SERVER = ["euston:process/server@0.1.0"];
const SOCKETS = ["euston:process/tls@0.1.0", ...["instance-network", "ip-name-lookup", "network", "tcp", "tcp-create-socket"].map((name) => `wasi:sockets/${name}@0.2.12`)];

/** @param {Settings} settings */
function omittedInterfaces({ hasSockets, hasServer, interfaces }) {
  // The interfaces of wasi:sockets use each other's resources.
  const usesSockets = hasSockets || interfaces.some((name) => name.startsWith("wasi:sockets/"));
  return [...(usesSockets ? [] : SOCKETS), ...(hasServer ? [] : SERVER)].filter((name) => !interfaces.includes(name));
}

/** @param {string} toolchain @param {Settings} settings @returns {import("esbuild").Plugin} */
function plugin(toolchain, settings) {
  return {
    name: "euston",
    setup(build) {
      // jco-std's queue of ticks would run the callbacks of one request in the context of another.
      build.onLoad({ filter: /\/jco-std\/.*\/stream\/scheduler\.js$/ }, () => ({ contents: 'export { nextTick } from "./process/tasks.ts";', resolveDir: ADAPTER }));
      build.onResolve({ filter: /^[^./#]/ }, ({ path, importer, kind, resolveDir, pluginData }) => {
        if (pluginData === "plain") return undefined;
        if (omittedInterfaces(settings).includes(path)) return { path, namespace: "inline", pluginData: "module.exports = {};" };
        if (path === "euston:engine" || INTERFACE.test(path)) return { path, external: true };
        if (path === "abort-controller") return { path, namespace: "inline", pluginData: ABORT_CONTROLLER };
        // ws tries to load these native packages.
        if (path === "bufferutil" || path === "utf-8-validate") return { path, namespace: "inline", pluginData: 'throw new Error("not installed");' };
        const builtin = builtinSource(path, "process");
        if (builtin) return { path: builtin.name, namespace: "inline", pluginData: builtin.source };
        return build.resolve(path, { importer, kind, resolveDir: importer.startsWith(toolchain) && !path.startsWith("readable-stream/") ? resolveDir : toolchain, pluginData: "plain" });
      });
      build.onLoad({ filter: /^/, namespace: "inline" }, ({ pluginData }) => ({ contents: pluginData, resolveDir: ADAPTER }));
    },
  };
}

/** It has all of Node.js's modules, so that importing another one needs no new snapshot. @param {typeof import("esbuild")} esbuild @param {string} toolchain @param {Settings} settings */
async function bundleRuntime(esbuild, toolchain, settings) {
  const files = {
    ...Object.fromEntries(builtinModules.filter((name) => !name.startsWith("node:") && builtinSource(name, "process")).map((name) => [`node:${name}`, `node:${name}`])),
    "node:sqlite": "node:sqlite",
    "adapter:euston": "./euston/index.ts",
    "adapter:abort-controller": "abort-controller",
    "adapter:@hono/node-server": "./process/node/hono-server.ts",
  };
  const contents = `
    import { prepare } from "./process/main.ts";
    export { run } from "./process/main.ts";
    ${settings.interfaces.map((name, index) => `import * as interface${index} from ${JSON.stringify(name)};`).join("")}
    prepare({
      ${Object.entries(PROCESS_PACKAGES).map(([name, source]) => `"adapter:${name}": () => (${source}),`).join("")}
      ${Object.entries(files).map(([name, file]) => `"${name}": () => require("${file}"),`).join("")}
      ${Object.entries(PASSWORD_MODULES).map(([name, exports]) => `"${name}": () => ${exports},`).join("")}
      ${settings.interfaces.map((name, index) => `${JSON.stringify(name)}: () => interface${index},`).join("")}
    });`;
  const { outputFiles, metafile } = await esbuild.build({
    ...RESOLUTION,
    stdin: { contents, resolveDir: ADAPTER },
    plugins: [modePlugin("process", toolchain), plugin(toolchain, settings)],
    bundle: true,
    format: "esm",
    target: "es2023",
    // The project's settings do not apply to the adapter.
    tsconfigRaw: {},
    outfile: "app.js",
    legalComments: "none",
    minifyWhitespace: true,
    lineLimit: 200,
    metafile: true,
    write: false,
    logLevel: "silent",
  });
  return { code: outputFiles[0].text, interfaces: metafile.outputs["app.js"].imports.map(({ path }) => path).filter((path) => INTERFACE.test(path)) };
}

/**
 * Writes app.wasm into the directory, and returns the modules that it has. A first run of the engine finds the modules that the start needs, and those that cannot be evaluated before a container starts.
 * @param {string} directory @param {string} toolchain @param {typeof import("esbuild")} esbuild @param {import("./graph.mjs").Graph} graph
 * @param {string[]} paths The modules that it may have. @param {string[]} roots Those that the project imports. @param {Settings} settings @returns {Promise<{ reads: Reads, libraries: string[] }>}
 */
export async function snapshot(directory, toolchain, esbuild, graph, paths, roots, settings) {
  const runtime = await bundleRuntime(esbuild, toolchain, settings);
  writeWit(join(directory, "wit"), toolchain, [...new Set([...runtime.interfaces, ...SOCKETS, ...SERVER])].sort(), "process");
  /** @param {string[]} libraries @param {string[]} [deferred] */
  const run = (libraries, deferred) => {
    // In files of their own, packages do not see the runtime's variables.
    for (const [name, text] of libraryFiles(graph, libraries, deferred !== undefined)) writeFileSync(join(directory, name), text);
    const footer = `import eustonLibraries from "./libraries.js"; function eustonSettings() { return ${JSON.stringify({ ...settings, deferred })}; }\n`;
    return componentize(directory, toolchain, runtime.code + footer, "process", omittedInterfaces(settings));
  };

  /** @type {{ deferred: string[], reasons: string[], needed: string[], reads: Reads } | undefined} */
  const report = settings.preload.length > 0 ? run(paths).report : { deferred: [], reasons: [], needed: [], reads: NO_READS };
  if (report?.reasons.length) say(`some modules are evaluated when a container starts, and not during the build: ${report.reasons.slice(0, 5).join(", ")}`);
  const libraries = chooseLibraries(graph, paths, [...roots, ...(report?.needed ?? [])]);
  if (report && !run(libraries, report.deferred).problem) return { reads: report.reads, libraries };
  const { problem } = run(libraries, libraries);
  if (problem) throw new BuildError(`cannot make the component: ${problem}`);
  warn("the packages could not be evaluated during the build, so containers start more slowly");
  return { reads: NO_READS, libraries };
}
