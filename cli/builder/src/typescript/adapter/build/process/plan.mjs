// Decides which modules the image has, and which of them are in the snapshot.

import { existsSync, readFileSync, realpathSync, statSync } from "node:fs";
import { createRequire } from "node:module";
import { basename, extname, join, normalize, relative, resolve } from "node:path";
import { packageName, VIEW_ENGINES } from "../modules.mjs";
import { BuildError, warn } from "../report.mjs";
import { INTERFACE, isOwn, LOADERS } from "../sources.mjs";
import { isFile, manifestIn } from "./graph.mjs";

/** @typedef {import("./graph.mjs").Graph} Graph */
/** @typedef {Awaited<ReturnType<typeof plan>>} Plan */

/** Larger files are compilers or bundles for browsers, and are compiled only for the entry and for commands of euston.toml. */
const OPTIONAL_BYTES_MAX = 2 << 20;

/** @param {string} path */
function isScript(path) {
  if (extname(path) !== "") return extname(path) in LOADERS && !/\.d\.[cm]?ts$/.test(path);
  return isSmall(path) && /^#!.*\bnode\b/.test(readFileSync(path, "latin1"));
}

/** @param {string} path */
function isSmall(path) {
  return statSync(path).size <= OPTIONAL_BYTES_MAX;
}

/** The names and files of a package's commands. @param {string} name @returns {[string, string][]} */
function binsOf(name) {
  const root = createRequire(resolve("package.json")).resolve.paths(`${name}/x`)?.map((directory) => join(directory, name)).find(existsSync);
  const bin = root && manifestIn(root)?.bin;
  if (!root || !bin) return [];
  const files = Object.entries(typeof bin === "string" ? { [basename(name)]: bin } : bin).map(([command, file]) => [command, join(root, String(file))]);
  return files.filter(([, file]) => existsSync(file) && isScript(file)).map(([command, file]) => [command, relative(".", realpathSync(file))]);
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
      if (/^node:(child_process|worker_threads|dgram|http2)$/.test(target)) warn(`${path}:${line}: the functions of ${specifier} fail in a sandbox`);
      if (!target.startsWith("!")) continue;
      // The program can catch the failure of a call.
      if (kind === "import-statement") errors.push(`${path}:${line}: ${target.slice(1)}`);
      else warn(`${path}:${line}: ${target.slice(1)}`);
    }
  }
  if (errors.length > 0) throw new BuildError(errors.slice(0, 10).join("\nerror: "));
}

/** The packages' modules that the project always imports when it starts, in that order. @param {Graph} graph @param {string} path @param {Set<string>} [seen] @returns {string[]} */
function startupImports(graph, path, seen = new Set()) {
  if (!isFile(path) || seen.has(path)) return [];
  seen.add(path);
  return isOwn(path) ? graph.unit(path).imports.flatMap(({ target, isEager }) => (isEager ? startupImports(graph, target, seen) : [])) : [path];
}

/** @param {Graph} graph @param {string} entry @param {string[]} files Those of the project. @param {string[][]} commands Those of euston.toml. */
export async function plan(graph, entry, files, commands) {
  const { dependencies = {}, optionalDependencies, devDependencies = {}, scripts = {} } = manifestIn(".") ?? {};
  const installed = Object.keys({ ...dependencies, ...optionalDependencies });
  const words = new Set(commands.flat());
  for (const word of words) for (const inner of typeof scripts[word] === "string" ? scripts[word].split(/\s+/) : []) words.add(inner);
  // The runtime treats these as `node`.
  for (const runner of ["tsx", "ts-node"]) words.delete(runner);

  const allBins = [...installed, ...Object.keys(devDependencies)].flatMap((name) => binsOf(name).filter(([command, file]) => words.has(command) || (installed.includes(name) && isSmall(file))));
  const bins = Object.fromEntries(allBins);
  const ownScripts = files.filter(isScript);
  const named = [...words].map((word) => (Object.hasOwn(bins, word) ? bins[word] : normalize(word))).filter((path) => ownScripts.includes(path) || Object.values(bins).includes(path));
  // For `node -e`, `node -r` and imports by a computed name.
  const specifiers = [...installed, ...[...words, "dotenv/config"].filter((word) => installed.includes(packageName(word)))];
  const packages = Object.fromEntries(await Promise.all(specifiers.map(async (name) => {
    const target = await graph.resolve(name, "package.json", "require-call");
    return [name, target.startsWith("!") ? await graph.resolve(name, "package.json", "dynamic-import") : target];
  })));

  const served = await graph.reach([entry, ...VIEW_ENGINES.flatMap((name) => packages[name] ?? [])]);
  check(graph, await graph.reach([entry, ...named]));
  /** As after `npm install --omit=dev`. @param {import("./graph.mjs").Edge} edge @param {string} importer */
  const isAvailable = ({ specifier, target }, importer) => isSmall(target) && !(isOwn(importer) && packageName(specifier) in devDependencies && !installed.includes(packageName(specifier)));
  await graph.reach([...ownScripts, ...Object.values(packages).filter(isFile)].filter(isSmall), isAvailable);
  const needsSockets = [...graph.units.values()].some((unit) => unit.needsSockets);
  await graph.reach(Object.values(bins), isAvailable);

  const all = [...graph.units.keys()].sort();
  const isServed = new Set(served);
  const starts = (/** @type {"fetch" | "listen"} */ kind) => served.some((path) => isOwn(path) && graph.unit(path).startsServer?.[kind]);
  return {
    project: all.filter(isOwn),
    snapshot: all.filter((path) => !isOwn(path) && isServed.has(path)),
    shared: all.filter((path) => !isOwn(path) && !isServed.has(path)),
    preload: isOwn(entry) ? startupImports(graph, entry) : [],
    /** The directories of packages that may read their own files. */
    readers: [...new Set(all.flatMap((path) => (graph.unit(path).readsFiles && /^(.*\/)?node_modules\/(@[^/]+\/)?[^/]+/.exec(path)?.[0]) || []))],
    interfaces: [...new Set(all.flatMap((path) => graph.unit(path).imports.map(({ target }) => target)).filter((target) => INTERFACE.test(target)))].sort(),
    needsSockets,
    names: { packages, bins, scripts, startsServer: { fetch: starts("fetch"), listen: starts("listen") } },
  };
}
