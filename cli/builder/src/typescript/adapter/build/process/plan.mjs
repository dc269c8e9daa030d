// Decides which modules the image has, and which of them are in the snapshot.

import { existsSync, readFileSync, realpathSync, statSync } from "node:fs";
import { basename, extname, join, normalize, relative } from "node:path";
import { manifestIn } from "../install.mjs";
import { isNative, MISSING_MODULES, NATIVE_PASSWORDS, packageName, VIEW_ENGINES } from "../modules.mjs";
import { dependenciesOf } from "../packages/workspace.mjs";
import { BuildError, say, warn } from "../report.mjs";
import { packageSettings } from "../settings.mjs";
import { INTERFACE, isOwn, LOADERS } from "../sources.mjs";
import { computedImports, indirectImports, namedDependencies, packageDirectory, packageRoot } from "./computed.mjs";
import { isFile } from "./graph.mjs";
import { packageVariables } from "./variables.mjs";

/** @typedef {import("./graph.mjs").Graph} Graph */
/** @typedef {Awaited<ReturnType<typeof plan>>} Plan */

/** Larger files are compilers or bundles for browsers, and are compiled only for the entry and for commands of euston.toml. */
const OPTIONAL_BYTES_MAX = 2 << 20;
/** Often listed in `dependencies`, but no server loads them by a computed name. */
const BUILD_TOOLS = /^(astro|@astrojs\/.*|vite|nodemon|pm2|tailwindcss|typescript)$/;
const BUILD_SETTINGS = /(^|\/)(astro|eslint|next|postcss|svelte|tailwind|vite|vitest|webpack)\.config\.\w+$/;
/** Code that needs sockets without importing a module for them. */
const USES_WEBSOCKETS = /\bnew WebSocket\(|\.(on|once|addListener)\(\s*["'`]upgrade["'`]/;

/** @param {string} path */
function isScript(path) {
  if (extname(path) !== "") return extname(path) in LOADERS && !/\.d\.[cm]?ts$/.test(path);
  return isSmall(path) && /^#!.*\bnode\b/.test(readFileSync(path, "latin1"));
}

/** @param {string} path */
function isSmall(path) {
  return statSync(path).size <= OPTIONAL_BYTES_MAX;
}

/** The names and files of a package's commands. @param {string} name @param {string} importer @returns {[string, string][]} */
function binsOf(name, importer) {
  const root = packageDirectory(name, importer);
  const bin = root && manifestIn(root)?.bin;
  if (!root || !bin) return [];
  const files = Object.entries(typeof bin === "string" ? { [basename(name)]: bin } : bin).map(([command, file]) => [command, join(root, String(file))]);
  return files.filter(([, file]) => existsSync(file) && isScript(file)).map(([command, file]) => [command, relative(".", realpathSync(file))]);
}

/** @param {string} target */
function isMissing(target) {
  return target.startsWith("node:") && [...MISSING_MODULES, "worker_threads"].includes(target.slice("node:".length));
}

/** Lists what packages import and a sandbox lacks. Optional packages that are not installed are absent in Node.js too. @param {Graph} graph @param {string[]} paths */
function listMissing(graph, paths) {
  /** @type {Map<string, Set<string | undefined>>} */
  const importers = new Map();
  for (const path of paths.filter((one) => !isOwn(one))) {
    for (const { specifier, target } of graph.unit(path).imports) {
      const name = isMissing(target) ? target : target.startsWith("!") && (specifier.startsWith("node:") || (!target.startsWith("!Cannot find") && !(specifier.endsWith(".node") && isNative(packageRoot(path) ?? "")) && packageDirectory(packageName(specifier), path))) && specifier;
      if (name) importers.set(name, (importers.get(name) ?? new Set()).add(packageRoot(path)?.split("node_modules/").at(-1)));
    }
  }
  const roots = [...new Set(paths.flatMap((path) => packageRoot(path) ?? []))];
  const native = roots.filter(isNative).map((root) => root.replace(/.*node_modules\//, "")).filter((name) => !NATIVE_PASSWORDS.test(name));
  if (native.length > 0) importers.set("native code", new Set(native));
  const list = [...importers].map(([name, packages]) => `${name} (${[...packages].sort().join(", ")})`).sort();
  if (list.length > 0) say(`packages import modules that a sandbox lacks, and fail if they use them: ${list.join(", ")}`);
}

/** Fails for errors in the project's files that are certain to run. @param {Graph} graph @param {string[]} paths */
function check(graph, paths) {
  const errors = [];
  for (const path of paths.filter(isOwn)) {
    const { error, imports } = graph.unit(path);
    if (error) errors.push(error);
    for (const { specifier, kind, target, line, members } of imports) {
      const missing = members.find((name) => graph.units.get(target)?.exported?.includes(name) === false);
      if (missing) errors.push(`${path}:${line}: ${specifier} has no export named ${missing}`);
      if (isMissing(target)) warn(`${path}:${line}: the functions of ${specifier} fail in a sandbox`);
      if (target === "node:cluster") warn(`${path}:${line}: cluster.fork fails in a sandbox; set \`workers\` under [sandbox] in euston.toml`);
      if (!target.startsWith("!")) continue;
      // The program can catch the failure of a call.
      if (kind === "import-statement") errors.push(`${path}:${line}: ${target.slice(1)}`);
      else warn(`${path}:${line}: ${target.slice(1)}`);
    }
  }
  if (errors.length > 0) throw new BuildError(errors.slice(0, 10).join("\nerror: "));
}

/** The directories of the packages that a file refers to by path, as in `express.static("node_modules/bootstrap/dist")`. @param {Graph} graph @param {string} path */
function locatedPackages(graph, path) {
  const directories = (graph.unit(path).located ?? []).flatMap((text) => (text.startsWith("./") ? packageRoot(path) : /^[@\w]/.test(text) && packageDirectory(packageName(text), path)) || []);
  return directories.flatMap((directory) => [relative(".", directory), relative(".", realpathSync(directory))]).filter((directory) => !isOwn(directory));
}

/** The packages' modules that the project always imports when it starts, in that order. @param {Graph} graph @param {string} path @param {Set<string>} [seen] @returns {string[]} */
function startupImports(graph, path, seen = new Set()) {
  if (!isFile(path) || seen.has(path)) return [];
  seen.add(path);
  return isOwn(path) ? graph.unit(path).imports.flatMap(({ target, isEager }) => (isEager ? startupImports(graph, target, seen) : [])) : [path];
}

/**
 * The words of the commands and of the scripts that they name, and the packages that something runs in. The entry's is the last.
 * @param {import("../packages/workspace.mjs").Layout} layout @param {string[][]} commands
 */
function commandWords({ start, packages }, commands) {
  const words = new Set(commands.flat());
  const isNamed = (/** @type {string | undefined} */ name) => [...words].some((word) => normalize(`${word.replace(/^-[\w-]+=/, "")}/`) === `${name}/`);
  const running = () => packages.filter(({ directory, manifest }) => directory === "." || directory === start || isNamed(directory) || isNamed(manifest.name));
  for (let count = 0; count < words.size; ) {
    count = words.size;
    for (const { manifest: { scripts = {} } } of running()) {
      for (const word of words) for (const inner of typeof scripts[word] === "string" ? scripts[word].split(/\s+/) : []) words.add(inner);
    }
  }
  return { words, running: running().sort((a, b) => Number(a.directory === start) - Number(b.directory === start)) };
}

/** The `Scripts` of process/command.ts. @param {import("../packages/workspace.mjs").Package} one */
function scriptsOf(one) {
  return { scripts: one.manifest.scripts ?? {}, packageVariables: packageVariables(one, packageSettings().followsProject) };
}

/** @param {Graph} graph @param {string} entry @param {import("../packages/workspace.mjs").Layout} layout @param {string[][]} commands Those of euston.toml. */
export async function plan(graph, entry, layout, commands) {
  const { words, running } = commandWords(layout, commands);
  const merged = (/** @type {string[]} */ ...lists) => Object.assign({}, ...running.flatMap(({ manifest }) => lists.map((list) => manifest[list])));
  const installed = Object.keys(merged("dependencies", "optionalDependencies")).filter((name) => !BUILD_TOOLS.test(name) && name !== graph.server?.framework);
  const devDependencies = merged("devDependencies");
  const importerOf = (/** @type {string} */ name) => join(running.findLast((one) => Object.hasOwn(dependenciesOf(one), name))?.directory ?? ".", "package.json");
  // The runtime treats the first two as `node`, and skips the others.
  for (const runner of ["tsx", "ts-node", "env-cmd", "dotenvx"]) words.delete(runner);

  const allBins = [...installed, ...Object.keys(devDependencies), ...(graph.server ? [graph.server.framework] : [])].flatMap((name) => binsOf(name, importerOf(name)).filter(([command, file]) => words.has(command) || (installed.includes(name) && isSmall(file))));
  const bins = Object.fromEntries(allBins.filter(([, file]) => !graph.listing.whyRefused(file)));
  const ownScripts = graph.listing.files.filter((path) => isScript(path) && !BUILD_SETTINGS.test(path) && !graph.server?.isForBrowsers(path));
  const named = [...words].flatMap((word) => (Object.hasOwn(bins, word) ? bins[word] : running.map(({ directory }) => join(directory, word)))).filter((path) => ownScripts.includes(path) || Object.values(bins).includes(path));
  // For `node -e`, `node -r` and imports by a computed name.
  const specifiers = [...installed, ...installed.map((name) => `${name}/package.json`), ...[...words, "dotenv/config"].filter((word) => installed.includes(packageName(word)))];
  const packages = Object.fromEntries(await Promise.all(specifiers.map(async (name) => {
    const target = await graph.resolve(name, importerOf(packageName(name)), "require-call");
    return [name, target.startsWith("!") ? await graph.resolve(name, importerOf(packageName(name)), "dynamic-import") : target];
  })));

  const served = await graph.reach([entry, ...VIEW_ENGINES.flatMap((name) => packages[name] ?? [])]);
  const certain = await graph.reach([entry, ...named]);
  check(graph, certain);
  /** As after `npm install --omit=dev`. @param {{ specifier: string, target: string }} edge @param {string} importer */
  const isAvailable = ({ specifier, target }, importer) => (isSmall(target) || indirectImports(importer).includes(specifier)) && !graph.server?.isTool(target) && !BUILD_TOOLS.test(specifier) && !(isOwn(importer) && packageName(specifier) in devDependencies && !installed.includes(packageName(specifier)));
  const used = new Set([...certain, ...served, ...(await graph.reach(ownScripts.filter((path) => isSmall(path) && !graph.listing.optional.has(path)), isAvailable))]);
  const searched = new Set();
  for (const path of used) {
    if (!graph.unit(path).computed) continue;
    const found = await computedImports(graph, path, searched.has(packageRoot(path)) ? [] : namedDependencies(graph, path));
    searched.add(packageRoot(path));
    const available = found.names.filter(([specifier, target]) => isFile(target) && isAvailable({ specifier, target }, entry));
    for (const [specifier, target] of available) packages[specifier] ??= target;
    for (const added of await graph.reach([...found.files.filter((one) => isSmall(one) && !graph.server?.isTool(one)), ...available.map(([, target]) => target)].filter((one) => !used.has(one)), isAvailable)) used.add(added);
  }
  listMissing(graph, [...used]);
  await graph.reach(Object.values(packages).filter(isFile).filter(isSmall), isAvailable);
  // A released project must not need a further capability.
  const usesWebSockets = packageSettings().followsProject && certain.some((path) => isOwn(path) && USES_WEBSOCKETS.test(readFileSync(path, "utf8")));
  const needsSockets = usesWebSockets || [...graph.units.values()].some((unit) => unit.needsSockets);
  const needsIntl = [...graph.units.values()].some((unit) => unit.needsIntl);
  await graph.reach(Object.values(bins), isAvailable);

  const all = [...graph.units.keys()].sort();
  const isServed = new Set(served);
  const starts = (/** @type {"fetch" | "listen"} */ kind) => served.some((path) => isOwn(path) && graph.unit(path).startsServer?.[kind]);
  return {
    certain: [...new Set([...certain, ...served])],
    project: all.filter(isOwn),
    /** The modules that the snapshot may have, nearest to the entry first. */
    snapshot: served.filter((path) => !isOwn(path)),
    /** Those of them that the project names. */
    imported: [entry, ...served.filter(isOwn).flatMap((path) => graph.unit(path).imports.map(({ target }) => target))],
    shared: all.filter((path) => !isOwn(path) && !isServed.has(path)),
    preload: isOwn(entry) ? startupImports(graph, entry) : [],
    /** The directories of packages that may read their own files. */
    readers: [...new Set([...all.flatMap((path) => (graph.unit(path).readsFiles && packageRoot(path)) || []), ...[...used].flatMap((path) => locatedPackages(graph, path))])].filter((root) => !graph.server?.isTool(`${root}/`) || certain.some((path) => path.startsWith(`${root}/`))),
    interfaces: [...new Set(all.flatMap((path) => graph.unit(path).imports.map(({ target }) => target)).filter((target) => INTERFACE.test(target)))].sort(),
    needsSockets,
    needsIntl,
    names: { classes: Object.assign({}, ...all.map((path) => graph.unit(path).classes)), packages, bins, ...scriptsOf(layout.packages[0]), members: layout.packages.slice(1).map((one) => ({ directory: one.directory, ...scriptsOf(one) })), startsServer: { fetch: starts("fetch"), listen: starts("listen") } },
  };
}
