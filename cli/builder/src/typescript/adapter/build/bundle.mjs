// Bundles the project, its packages and the adapter's runtime into one module.

import { readFileSync } from "node:fs";
import { extname, join, relative, resolve } from "node:path";
import { openFactory } from "./factory.mjs";
import { ADAPTER, readManifest } from "./install.mjs";
import { builtinSource, packageName, VIEW_ENGINES, whyUnsupported } from "./modules.mjs";
import { BuildError, warn } from "./report.mjs";
import { OWN_LOCATION, rewrite } from "./rewrite.mjs";

/** @typedef {import("esbuild").Metafile["inputs"]} Inputs */
/** @typedef {{ code: string, sources: string[], lines: string, inputs: Inputs, interfaces: string[], readers: Set<string> }} Bundle `readers` are the directories of packages that may read their own files. */

/** The module that refers to the entry file and the view engines. */
const APPLICATION = "euston:application";
/** A WIT interface, such as `wasi:cli/environment@0.2.12`. */
const INTERFACE = /^[a-z][\w-]*:[\w-]+\/[\w-]+@\d/;
/** @type {Record<string, import("esbuild").Loader | undefined>} */
const LOADERS = { "": "js", ".js": "js", ".cjs": "js", ".mjs": "js", ".jsx": "jsx", ".ts": "ts", ".cts": "ts", ".mts": "ts", ".tsx": "tsx" };

/** Whether the project's author wrote the file. @param {string} path */
export function isOwn(path) {
  return !/(^|\/)node_modules\/|^[\w-]+:|^</.test(path) && !resolve(path).startsWith(ADAPTER);
}

/** A dynamic import makes the bundler wrap each module in a function, which can run during the build or in a sandbox. @param {string} entry */
function applicationSource(entry) {
  const engines = VIEW_ENGINES.filter((name) => name in (readManifest().dependencies ?? {}));
  return `eustonApplication = { load: () => import(${JSON.stringify(entry)}), named: { ${engines.map((name) => `${name}: () => require("${name}")`).join(", ")} } };`;
}

/** @param {string} entry @param {string} toolchain @param {import("./rewrite.mjs").Tools} tools @param {Set<string>} readers @returns {import("esbuild").Plugin} */
function plugin(entry, toolchain, tools, readers) {
  return {
    name: "euston",
    setup(build) {
      build.onResolve({ filter: /^[^./#]|\.(node|wasm)$/ }, async ({ path, importer, namespace, kind, resolveDir, pluginData }) => {
        if (pluginData === "plain") return undefined;
        if (path === APPLICATION) return { path: "application", namespace: "euston" };
        if (INTERFACE.test(path)) return { path, external: true };
        const builtin = builtinSource(path);
        if (builtin) {
          const isUseless = isOwn(importer) && namespace === "file" && /^(child_process|worker_threads|dgram|http2)$/.test(builtin.name);
          return { path: builtin.name, namespace: "node", warnings: isUseless ? [{ text: `the functions of ${path} fail in a sandbox` }] : [] };
        }
        if (path === "euston") return { path: join(ADAPTER, "euston/index.ts") };
        // Its other exports work on Node.js's messages, and so need the real package.
        if (path === "@hono/node-server" && !/getRequestListener|RequestError|upgradeWebSocket/.test(readFileSync(importer, "utf8"))) {
          return { path: join(ADAPTER, "node/hono-server.ts") };
        }
        if (path === "abort-controller") return { path, namespace: "global" };

        const isAdapter = namespace === "node" || importer.startsWith(ADAPTER);
        const found = await build.resolve(path, { importer, kind, resolveDir: isAdapter ? toolchain : resolveDir, pluginData: "plain" });
        const reason = /\.(node|wasm)$/.test(found.path)
          ? `${relative(".", found.path)} is compiled code, which the JavaScript engine cannot load`
          : whyUnsupported(packageName(path), found.path);
        if (!reason && found.errors.length === 0) return found;
        if (namespace === "file" && isOwn(importer)) return reason ? { errors: [{ text: reason }] } : undefined;
        // Packages often load others that are optional, so this fails only if it runs.
        return { path: reason ?? `Cannot find module '${path}'`, namespace: "unavailable" };
      });
      build.onLoad({ filter: /^/, namespace: "euston" }, () => ({ contents: applicationSource(entry), resolveDir: process.cwd() }));
      build.onLoad({ filter: /^/, namespace: "node" }, ({ path }) => ({ contents: builtinSource(path)?.source, resolveDir: ADAPTER }));
      build.onLoad({ filter: /^/, namespace: "global" }, () => ({ contents: "module.exports = Object.assign(AbortController, { AbortController, AbortSignal });" }));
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

/** @param {import("esbuild").Message} message */
function describe({ text, location }) {
  return location ? `${location.file}:${location.line}: ${text}` : text;
}

/** The table that runtime/stack.ts reads. @param {number[][][]} mappings */
function lineTable(mappings) {
  const isNewLine = (/** @type {number[]} */ segment, /** @type {number} */ index, /** @type {number[][]} */ all) => segment[2] !== all[index - 1]?.[2];
  return mappings.map((segments) => segments.filter(isNewLine).map(([column, source, line]) => `${column},${source},${line + 1}`).join(" "));
}

/** @param {string} entry An absolute path without links. @param {string} toolchain @param {(name: string) => Promise<any>} load @returns {Promise<Bundle>} */
export async function bundle(entry, toolchain, load) {
  /** @type {[typeof import("esbuild"), typeof import("oxc-parser"), typeof import("regexpu-core"), typeof import("@jridgewell/sourcemap-codec")]} */
  const [esbuild, oxc, regexpu, codec] = await Promise.all([load("esbuild"), load("oxc-parser"), load("regexpu-core"), load("@jridgewell/sourcemap-codec")]);
  const contents = `
    import { prepare } from ${JSON.stringify(join(ADAPTER, "runtime/main.ts"))};
    export { incomingHandler } from ${JSON.stringify(join(ADAPTER, "runtime/main.ts"))};
    import "${APPLICATION}";
    await prepare();`;
  /** @type {Set<string>} */
  const readers = new Set();
  const result = await esbuild
    .build({
      stdin: { contents, resolveDir: process.cwd() },
      plugins: [plugin(entry, toolchain, { parse: oxc.parseSync, rewritePattern: regexpu.default }, readers)],
      bundle: true,
      format: "esm",
      target: "es2023",
      platform: "neutral",
      // Builds for browsers leave out files and other parts of Node.js that the adapter has.
      conditions: ["euston", "worker", "node"],
      mainFields: ["main", "module"],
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
    });
  for (const message of result.warnings) if (message.location && isOwn(message.location.file)) warn(describe(message));

  const [map, code] = result.outputFiles.map(({ text }) => text);
  const { sources, mappings } = /** @type {{ sources: string[], mappings: string }} */ (JSON.parse(map));
  const isAdapter = (/** @type {string} */ path) => /^[\w-]+:|^</.test(path) || [ADAPTER, toolchain].some((root) => resolve(path).startsWith(root));
  const imports = result.metafile.outputs["app.js"].imports.map(({ path }) => path);
  // A module that throws must do so for each instance of its importer.
  const isMoved = new Map(Object.keys(result.metafile.inputs).map((path) => [path, path === APPLICATION || path.startsWith("unavailable:") || !isAdapter(path)]));
  const statements = oxc.parseSync("app.mjs", code).module.staticImports.map(({ start, end }) => [start, end]);
  return {
    ...openFactory(code, lineTable(codec.decode(mappings)), isMoved, statements),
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
