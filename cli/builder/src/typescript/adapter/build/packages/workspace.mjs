// Finds a project's packages and their workspace. Paths are relative to the project.

import { existsSync, readdirSync, realpathSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { readIfPresent, readManifest } from "../install.mjs";
import { isNamed, pnpmPatterns } from "./patterns.mjs";

/** @typedef {{ directory: string, manifest: import("../install.mjs").Manifest }} Package */
/** @typedef {{ root: string, packages: Package[] }} Workspace What one installation covers. The first package is the root's. */

/** The lock files and their managers, in the order of preference. */
export const LOCKS = { "package-lock.json": "npm", "npm-shrinkwrap.json": "npm", "pnpm-lock.yaml": "pnpm", "yarn.lock": "yarn", "bun.lock": "bun", "bun.lockb": "bun" };
/** A build may copy package.json and its lock file into these. */
const OUTPUT = /(^|\/)(dist|build|out)(\/|$)/;

/** @param {string} directory @returns {Package} */
export function readPackage(directory) {
  return { directory, manifest: readManifest(directory) };
}

/** The directory and those above it, as absolute paths. @param {string} directory @returns {string[]} */
export function ancestors(directory) {
  const path = resolve(directory);
  return dirname(path) === path ? [path] : [path, ...ancestors(dirname(path))];
}

/** @param {string} root @returns {string[]} */
function patternsAt(root) {
  const listed = pnpmPatterns(readIfPresent(join(root, "pnpm-workspace.yaml")));
  const workspaces = readManifest(root).workspaces ?? [];
  return listed.length > 0 ? listed : Array.isArray(workspaces) ? workspaces : (workspaces.packages ?? []);
}

/** The directories with a package.json, at most `depth` levels down. @param {string} directory @param {number} depth @returns {string[]} */
function packagesBelow(directory, depth) {
  const children = depth > 0 ? readdirSync(directory, { withFileTypes: true }).filter((entry) => entry.isDirectory() && !/^(node_modules|\.git|\.euston)$/.test(entry.name)) : [];
  return children.map(({ name }) => join(directory, name)).sort().flatMap((path) => [...(existsSync(join(path, "package.json")) ? [path] : []), ...packagesBelow(path, depth - 1)]);
}

/** The workspace that has the package in a directory, or else that package alone. @param {string} directory @returns {Workspace} */
export function workspaceOf(directory) {
  const top = ancestors(directory).slice(1).find((path) => isNamed(patternsAt(path), relative(path, directory)));
  const root = relative(".", top ?? directory) || ".";
  const patterns = patternsAt(root);
  const depth = Math.max(0, ...patterns.map((pattern) => (pattern.includes("**") && !pattern.startsWith("!") ? Infinity : pattern.split("/").length)));
  const members = packagesBelow(root, depth).filter((path) => isNamed(patterns, relative(root, path)));
  return { root, packages: [root, ...members.map((path) => relative(".", path) || ".")].map(readPackage) };
}

/** The directory of the package that a file belongs to. A package.json in a build's output does not count. The file need not exist. @param {string} file */
export function packageOf(file) {
  const parts = relative(".", existsSync(file) ? realpathSync(file) : file).split("/").slice(0, -1);
  const end = parts.findIndex((part) => part.startsWith(".") || part === "node_modules");
  const candidates = parts.slice(0, end < 0 ? undefined : end).map((_, index) => parts.slice(0, index + 1).join("/")).filter((path) => existsSync(join(path, "package.json")));
  const isInstalled = (/** @type {string} */ path) => !OUTPUT.test(path) && ["node_modules", ...Object.keys(LOCKS)].some((name) => existsSync(join(path, name)));
  return candidates.findLast((path) => isInstalled(path) || workspaceOf(path).root !== path) ?? (existsSync("package.json") ? undefined : candidates[0]) ?? ".";
}

/** The workspaces whose packages the package in a directory can import: the project's, and its own if that is another. @param {string} directory */
export function workspacesFor(directory) {
  const all = [...new Set([".", directory])].filter((path) => existsSync(join(path, "package.json"))).map(workspaceOf);
  return all.filter(({ root }, index) => all.findIndex((other) => other.root === root) === index);
}

/** @param {Package} one */
export function dependenciesOf({ manifest }) {
  return { ...manifest.optionalDependencies, ...manifest.devDependencies, ...manifest.dependencies };
}

/** The wanted packages and those of `all` that they depend on, each after its dependencies. @param {Package[]} wanted @param {Package[]} all */
export function inOrderOfUse(wanted, all) {
  /** @type {[Set<Package>, Package[]]} */
  const [seen, ordered] = [new Set(), []];
  /** @param {Package} one */
  const visit = (one) => {
    if (seen.has(one)) return;
    seen.add(one);
    const names = dependenciesOf(one);
    all.filter(({ manifest }) => Object.hasOwn(names, manifest.name ?? "")).forEach(visit);
    ordered.push(one);
  };
  wanted.forEach(visit);
  return ordered;
}

/** Where the entry starts, and the packages whose scripts a command can run. @typedef {{ start: string, packages: Package[] }} Layout */

/** A released project has only the package at its top. @param {string} entry @param {boolean} followsProject @returns {Layout} */
export function layoutOf(entry, followsProject) {
  const start = followsProject ? packageOf(entry) : ".";
  const others = followsProject ? workspacesFor(start).flatMap(({ packages }) => packages).filter(({ directory }) => directory !== "." && !directory.startsWith("..")) : [];
  return { start, packages: [readPackage("."), ...others] };
}
