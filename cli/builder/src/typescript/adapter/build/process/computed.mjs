// Finds the modules that an import by a computed name may load, from the strings of the file or package that has it.

import { existsSync, readFileSync, realpathSync, statSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join, relative, resolve } from "node:path";
import { packageFiles } from "../files.mjs";
import { manifestIn } from "../install.mjs";
import { packageName } from "../modules.mjs";
import { packageSettings } from "../settings.mjs";
import { isOwn } from "../sources.mjs";

const NOT_LOADED = /(^|\/)(tests?|__tests__|examples?|benchmarks?|bin|docs?)\/|\.(test|spec|min)\.[cm]?js$/;
/** The files that a package loads by a name that another of its files or a worker gets. @type {[RegExp, string[]][]} */
const INDIRECT = [
  [/(^|\/)node_modules\/pino\/lib\/transport\.js$/, ["./worker.js", "../file.js"]],
  [/(^|\/)node_modules\/pdfjs-dist\/(legacy\/)?build\/pdf(\.min)?\.mjs$/, ["./pdf.worker.mjs"]],
];

/** The specifiers that a file imports without showing it. @param {string} path */
export function indirectImports(path) {
  return INDIRECT.find(([pattern]) => pattern.test(path))?.[1] ?? [];
}

/** Where a package is installed, as a file sees it. @param {string} name @param {string} [importer] */
export function packageDirectory(name, importer = "package.json") {
  return createRequire(resolve(importer)).resolve.paths(`${name}/x`)?.map((directory) => join(directory, name)).find(existsSync);
}

/** The directory of the package that has a file. @param {string} path */
export function packageRoot(path) {
  return /^(.*\/)?node_modules\/(@[^/]+\/)?[^/]+/.exec(path)?.[0];
}

/** The dependencies of a file's package that its other files name in a string, and never import. @param {import("./graph.mjs").Graph} graph @param {string} path */
export function namedDependencies(graph, path) {
  const root = packageRoot(path);
  const manifest = root && manifestIn(root);
  // A released project must not need a further capability.
  if (!manifest || !packageSettings().followsProject) return [];
  const files = [...graph.units.keys()].filter((one) => one.startsWith(`${root}/`) && packageRoot(one) === root && !one.endsWith(".json"));
  const imported = new Set(files.flatMap((one) => graph.unit(one).imports.map(({ specifier }) => packageName(specifier))));
  const names = Object.keys({ ...manifest.dependencies, ...manifest.optionalDependencies }).filter((name) => !imported.has(name));
  const texts = names.length > 0 ? files.map((one) => readFileSync(one, "latin1")) : [];
  return names.filter((name) => texts.some((text) => text.includes(`'${name}'`) || text.includes(`"${name}"`)));
}

/** The scripts in a directory, or those whose paths begin with `start`. @param {string} start An absolute path. */
function scriptsAt(start) {
  const isDirectory = existsSync(start) && statSync(start).isDirectory();
  const directory = isDirectory ? start : dirname(start);
  if (!existsSync(directory) || !statSync(directory).isDirectory() || !/\/node_modules\/(@[^/]+\/)?[^@/]/.test(directory)) return [];
  const paths = packageFiles(directory).filter((path) => path.startsWith(start) && /\.([cm]?js|json)$/.test(path) && !NOT_LOADED.test(relative(directory, path)));
  return paths.map((path) => relative(".", realpathSync(path)));
}

/**
 * The image has all of the project's scripts anyway, so these are the files of packages.
 * @param {import("./graph.mjs").Graph} graph @param {string} path @param {string[]} further Names that the file does not have.
 * @returns {Promise<{ files: string[], names: [string, string][] }>} `names` has specifiers and their targets.
 */
export async function computedImports(graph, path, further) {
  /** @type {Awaited<ReturnType<typeof computedImports>>} */
  const found = { files: [], names: [] };
  for (const text of [...(graph.unit(path).computed ?? []), ...further]) {
    const root = text.startsWith(".") ? undefined : packageDirectory(packageName(text), path);
    const target = root ? await graph.resolve(text, path, "require-call") : "!";
    if (!target.startsWith("!") && !text.endsWith("/")) found.names.push([text, target]);
    else if (root && text !== packageName(text)) found.files.push(...scriptsAt(join(root, text.slice(packageName(text).length))));
    else if (text.startsWith(".") && !isOwn(path)) found.files.push(...scriptsAt(resolve(dirname(path), text)));
  }
  return found;
}
