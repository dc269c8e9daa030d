// Bundles the project, its packages and the adapter's runtime into one module.

import { readFileSync } from "node:fs";
import { extname, join, relative, resolve } from "node:path";
import { ADAPTER, readManifest } from "../install.mjs";
import { ABORT_CONTROLLER, builtinSource, isPlainHonoServer, modePlugin, VIEW_ENGINES, whyUnsupported } from "../modules.mjs";
import { interfaceOf } from "../nest.mjs";
import { BuildError, warn } from "../report.mjs";
import { describe, INTERFACE, isOwn, LOADERS, OWN_LOCATION, RESOLUTION, startResolver, withoutPlugAndPlay } from "../sources.mjs";
import { openFactory } from "./factory.mjs";
import { rewrite } from "./rewrite.mjs";

/** @typedef {import("../listing.mjs").Listing} Listing */
/** @typedef {import("esbuild").Metafile["inputs"]} Inputs */
/** @typedef {{ code: string, sources: string[], lines: string, inputs: Inputs, interfaces: string[], readers: Set<string> }} Bundle `readers` are the directories of packages that may read their own files. */

/** The module that refers to the entry file and the view engines. */
const APPLICATION = "euston:application";
/** A module that throws, and may have any export. */
const REFUSED = "euston:refused";

/** A dynamic import makes the bundler wrap each module in a function, which can run during the build or in a sandbox. @param {string} entry @param {string} directory Its package's. */
function applicationSource(entry, directory) {
  const engines = VIEW_ENGINES.filter((name) => name in (readManifest(directory).dependencies ?? {}));
  return `eustonApplication = { load: () => import(${JSON.stringify(entry)}), named: { ${engines.map((name) => `${name}: () => require("${name}")`).join(", ")} } };`;
}

/** Replaces each file that the image must not have, whichever way the bundler has found it. @param {Listing} listing @returns {import("esbuild").Plugin} */
function exclusionPlugin(listing) {
  return {
    name: "exclusion",
    setup(build) {
      build.onLoad({ filter: /^/, namespace: "file" }, ({ path }) => {
        const reason = listing.whyRefused(relative(".", path));
        const contents = `export * from "${REFUSED}"; export { default } from "${REFUSED}";`;
        return reason ? { contents, loader: "js", pluginData: `Cannot find module '${relative(".", path)}': ${reason}` } : undefined;
      });
      build.onResolve({ filter: new RegExp(`^${REFUSED}$`) }, ({ pluginData }) => ({ path: pluginData, namespace: "unavailable" }));
    },
  };
}

/** Fails for an `import` statement of a refused file, and warns of a call, whose failure the program can catch. @param {Inputs} inputs @param {Listing} listing */
function checkExclusions(inputs, listing) {
  for (const [importer, { imports }] of Object.entries(inputs)) {
    for (const { path, kind, original = path } of imports) {
      const reason = listing.whyRefused(path);
      if (!reason) continue;
      const message = `${importer}: Cannot find module '${original}': ${reason}`;
      if (kind === "import-statement") throw new BuildError(message);
      warn(message);
    }
  }
}

/**
 * @param {string} entry @param {string} directory @param {string} toolchain @param {import("./rewrite.mjs").Tools} tools @param {Set<string>} readers @param {boolean} hasCrypto
 * @param {import("esbuild").PluginBuild} [resolver] Finds the packages, instead of the bundler that has the plugin. @returns {import("esbuild").Plugin}
 */
function plugin(entry, directory, toolchain, tools, readers, hasCrypto, resolver) {
  return {
    name: "euston",
    setup(build) {
      build.onResolve({ filter: /^[^./#]|\.(node|wasm)$/ }, async ({ path, importer, namespace, kind, resolveDir, pluginData }) => {
        if (pluginData === "plain") return undefined;
        if (path === APPLICATION) return { path: "application", namespace: "euston" };
        if (path === interfaceOf("crypto") && !hasCrypto) return { path, namespace: "omitted" };
        if (INTERFACE.test(path)) return { path, external: true };
        const builtin = builtinSource(path, "handler");
        if (builtin) {
          if (isOwn(importer) && builtin.name === "cluster") warn(`${relative(".", importer)}: each sandbox of a handler is a worker, so code for cluster.isPrimary does not run`);
          const isUseless = isOwn(importer) && namespace === "file" && /^(child_process|worker_threads|dgram|http2)$/.test(builtin.name);
          return { path: builtin.name, namespace: "node", warnings: isUseless ? [{ text: `the functions of ${path} fail in a sandbox` }] : [] };
        }
        if (path === "euston") return { path: join(ADAPTER, "euston/index.ts") };
        if (isPlainHonoServer(path, importer)) return { path: join(ADAPTER, "handler/node/hono-server.ts") };
        if (path === "abort-controller") return { path, namespace: "global" };

        const isAdapter = namespace === "node" || importer.startsWith(ADAPTER);
        const found = await (resolver ?? build).resolve(path, { importer, kind, resolveDir: isAdapter ? toolchain : resolveDir, pluginData: "plain" });
        const reason = whyUnsupported(path, found.path, "handler");
        if (!reason && found.errors.length === 0) return found;
        if (namespace === "file" && isOwn(importer)) return reason ? { errors: [{ text: reason }] } : undefined;
        // Packages often load others that are optional, so this fails only if it runs.
        return { path: reason ?? `Cannot find module '${path}'`, namespace: "unavailable" };
      });
      build.onLoad({ filter: /^/, namespace: "euston" }, () => ({ contents: applicationSource(entry, directory), resolveDir: resolve(directory) }));
      build.onLoad({ filter: /^/, namespace: "node" }, ({ path }) => ({ contents: builtinSource(path, "handler")?.source, resolveDir: ADAPTER }));
      build.onLoad({ filter: /^/, namespace: "omitted" }, () => ({ contents: "module.exports = {};" }));
      build.onLoad({ filter: /^/, namespace: "global" }, () => ({ contents: ABORT_CONTROLLER }));
      build.onLoad({ filter: /^/, namespace: "unavailable" }, ({ path }) => ({
        contents: `module.exports = {}; throw Object.assign(new Error(${JSON.stringify(path)}), { code: "MODULE_NOT_FOUND" });`,
      }));
      build.onLoad({ filter: /^/, namespace: "file" }, ({ path }) => {
        const loader = LOADERS[extname(path)];
        if (!loader || path.startsWith(ADAPTER)) return undefined;
        const file = { path: relative(".", path), isOwn: isOwn(path), isEntry: path === entry };
        const text = readFileSync(path, "utf8");
        const root = /^(.*\/)?node_modules\/(@[^/]+\/)?[^/]+/.exec(file.path)?.[0];
        if (root && !path.startsWith(toolchain) && OWN_LOCATION.test(text)) readers.add(root);
        return { contents: rewrite(text, file, tools), loader };
      });
    },
  };
}

/** The table that handler/positions.ts reads. @param {number[][][]} mappings */
function lineTable(mappings) {
  const isNewLine = (/** @type {number[]} */ segment, /** @type {number} */ index, /** @type {number[][]} */ all) => segment[2] !== all[index - 1]?.[2];
  return mappings.map((segments) => segments.filter(isNewLine).map(([column, source, line]) => `${column},${source},${line + 1}`).join(" "));
}

/** @param {string} entry An absolute path without links. @param {string} directory Its package's. @param {Listing} listing @param {string} toolchain @param {(name: string) => Promise<any>} load @returns {Promise<Bundle>} */
export async function bundle(entry, directory, listing, toolchain, load, hasCrypto = true) {
  /** @type {[typeof import("esbuild"), typeof import("oxc-parser"), typeof import("regexpu-core"), typeof import("@jridgewell/sourcemap-codec")]} */
  const [esbuild, oxc, regexpu, codec] = await Promise.all([load("esbuild"), load("oxc-parser"), load("regexpu-core"), load("@jridgewell/sourcemap-codec")]);
  const contents = `
    import { prepare } from ${JSON.stringify(join(ADAPTER, "handler/main.ts"))};
    export { incomingHandler } from ${JSON.stringify(join(ADAPTER, "handler/main.ts"))};
    import "${APPLICATION}";
    await prepare();`;
  /** @type {Set<string>} */
  const readers = new Set();
  const resolver = withoutPlugAndPlay() && (await startResolver(esbuild));
  const result = await esbuild
    .build({
      stdin: { contents, resolveDir: process.cwd() },
      plugins: [modePlugin("handler", toolchain), exclusionPlugin(listing), plugin(entry, directory, toolchain, { parse: oxc.parseSync, rewritePattern: regexpu.default }, readers, hasCrypto, resolver?.build)],
      bundle: true,
      format: "esm",
      target: "es2023",
      ...RESOLUTION,
      loader: { ".html": "text", ".txt": "text", ".sql": "text" },
      outfile: "app.js",
      sourcemap: "external",
      sourcesContent: false,
      legalComments: "none",
      metafile: true,
      write: false,
      logLevel: "silent",
      logOverride: { "unsupported-require-call": "warning", "unsupported-dynamic-import": "warning" },
    })
    .catch((/** @type {import("esbuild").BuildFailure} */ failure) => {
      throw failure.errors ? new BuildError(failure.errors.slice(0, 10).map(describe).join("\nerror: ")) : failure;
    })
    .finally(() => resolver?.context.dispose());

  const [map, code] = result.outputFiles.map(({ text }) => text);
  const { sources, mappings } = /** @type {{ sources: string[], mappings: string }} */ (JSON.parse(map));
  const isAdapter = (/** @type {string} */ path) => /^[\w-]+:|^</.test(path) || [ADAPTER, toolchain].some((root) => resolve(path).startsWith(root));
  const positions = codec.decode(mappings);
  // The component would add a memory to each sandbox.
  const usesWebCrypto = code.split("\n").some((line, index) => /\bsubtle\b/.test(line) && !isAdapter(decodeURI(sources[positions[index]?.[0]?.[1] ?? -1] ?? "<")));
  if (hasCrypto && !usesWebCrypto && !("node:crypto" in result.metafile.inputs)) return bundle(entry, directory, listing, toolchain, load, false);
  checkExclusions(result.metafile.inputs, listing);
  for (const message of result.warnings) if (message.location && isOwn(message.location.file)) warn(describe(message));
  const imports = result.metafile.outputs["app.js"].imports.map(({ path }) => path);
  // A module that throws must do so for each instance of its importer.
  const isMoved = new Map(Object.keys(result.metafile.inputs).map((path) => [path, path === APPLICATION || path.startsWith("unavailable:") || !isAdapter(path)]));
  const statements = oxc.parseSync("app.mjs", code).module.staticImports.map(({ start, end }) => [start, end]);
  return {
    ...openFactory(code, lineTable(positions), isMoved, statements),
    sources: sources.map(decodeURI).map((path) => (isAdapter(path) ? "euston:" : path)),
    inputs: result.metafile.inputs,
    readers,
    interfaces: [...new Set(imports.filter((path) => INTERFACE.test(path)))],
  };
}

/**
 * The names of the bundler's functions that load the project's packages, without the packages that depend on an excluded module.
 * @param {Pick<Bundle, "code" | "inputs">} bundled @param {(string | undefined)[]} excluded
 */
export function packageLoaders({ code, inputs }, excluded) {
  const affected = new Set(excluded);
  for (const path of affected) {
    for (const [importer, { imports }] of Object.entries(inputs)) if (imports.some((one) => one.path === path)) affected.add(importer);
  }
  const loaders = new Map([...code.matchAll(/^var ([\w$]+) = __(?:esm|commonJS)\(\{\n\s+(?:async )?"(.+)"\(/gm)].map(([, name, path]) => [path, name]));
  const imports = Object.entries(inputs).flatMap(([path, input]) => (isOwn(path) ? input.imports : []));
  const packages = imports.filter(({ path, kind }) => kind !== "dynamic-import" && !isOwn(path) && !affected.has(path));
  return [...new Set(packages.flatMap(({ path }) => loaders.get(path) ?? []))];
}
