// What the last installation has done, so that the next can be skipped.

import { existsSync, lstatSync, mkdirSync, readdirSync, readFileSync, renameSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { digest, readIfPresent } from "../install.mjs";
import { dependenciesOf, LOCKS } from "./workspace.mjs";

/** @typedef {import("./workspace.mjs").Workspace} Workspace */
/**
 * @typedef {object} State
 * @property {string} inputs The result of `inputsDigest`, or empty until the installation is complete.
 * @property {string} patches The result of `patchesDigest`.
 * @property {string} sources The result of `sourcesDigest` after the project's scripts, or empty if it has none.
 * @property {string[]} skipped The dependencies whose install scripts have not run.
 * @property {string[]} unknown The listed names that are no dependencies.
 */

const STATES = ".euston/typescript-installations.json";
/** Changes with each installation, which discards the compiled modules. */
export const INSTALLED = ".euston/typescript-packages";
const SETTINGS = [".npmrc", ".yarnrc", ".yarnrc.yml", "pnpm-workspace.yaml", ".pnpmfile.cjs", ".pnpmfile.mjs"];
/** The managers rewrite these when they install. */
const RECORDS = [".package-lock.json", ".modules.yaml", ".yarn-integrity", ".yarn-state.yml"];

/** By the workspace's root. @returns {Record<string, State | undefined>} */
export function readStates() {
  return JSON.parse(readIfPresent(STATES) || "{}");
}

/** @param {string} root @param {State} state */
export function writeState(root, state) {
  mkdirSync(".euston", { recursive: true });
  writeFileSync(`${STATES}.partial`, JSON.stringify({ ...readStates(), [root]: state }));
  renameSync(`${STATES}.partial`, STATES);
}

/** @param {string} directory @returns {string[]} */
function filesBelow(directory) {
  const entries = existsSync(directory) && statSync(directory).isDirectory() ? readdirSync(directory, { withFileTypes: true }) : [];
  return entries.filter(({ name }) => !name.startsWith(".") && name !== "node_modules").flatMap((entry) => (entry.isDirectory() ? filesBelow(join(directory, entry.name)) : [join(directory, entry.name)])).sort();
}

/** @param {string[]} paths */
function contentsDigest(paths) {
  return digest(...paths.filter((path) => existsSync(path) && statSync(path).isFile()).flatMap((path) => [path, readFileSync(path)]));
}

/** The files of the `file:` dependencies, which pnpm copies. @param {import("./workspace.mjs").Package} one */
function localFiles(one) {
  const paths = Object.values(dependenciesOf(one)).filter((range) => String(range).startsWith("file:"));
  return paths.flatMap((range) => filesBelow(join(one.directory, range.slice("file:".length))));
}

/** Changes if the manager would install something else, or has run since. @param {Workspace} workspace */
export function inputsDigest({ root, packages }) {
  const files = [...packages.map(({ directory }) => join(directory, "package.json")), ...[...Object.keys(LOCKS), ...SETTINGS].map((name) => join(root, name)), ...filesBelow(join(root, ".yarn/patches"))];
  const times = RECORDS.map((name) => String(statSync(join(root, "node_modules", name), { throwIfNoEntry: false })?.mtimeMs));
  const copied = existsSync(join(root, "node_modules/.pnpm")) ? packages.flatMap(localFiles) : [];
  return digest(contentsDigest([...files, ...copied]), ...times, process.platform, process.arch);
}

/** Changes if scripts would edit the dependencies differently: with a script, a file that it names, or a patch. @param {Workspace} workspace @param {string[]} listed */
export function patchesDigest({ packages }, listed) {
  return digest(...listed.toSorted(), ...packages.flatMap(({ directory, manifest: { scripts = {} } }) => {
    const texts = ["preinstall", "install", "postinstall", "prepare"].flatMap((event) => scripts[event] ?? []);
    const called = texts.join(" ").split(/[\s;&|"'=]+/).flatMap((word) => (Object.hasOwn(scripts, word) ? scripts[word] : []));
    // The tool of a `prepare` script usually names sources, whose edits need no new packages.
    const words = [scripts.preinstall, scripts.install, scripts.postinstall, ...called].join(" ").split(/[\s;&|"'=]+/);
    const named = words.filter((word) => /\.([cm]?[jt]s|sh|patch|diff)$/.test(word) && !word.includes("node_modules/")).map((word) => join(directory, word));
    const folders = ["patches", ...[...[...texts, ...called].join(" ").matchAll(/--patch-dir[= ]([^\s;&|]+)/g)].map(([, path]) => path)];
    const files = [...named, ...folders.flatMap((name) => filesBelow(join(directory, name)))];
    return texts.length + files.length > 0 ? [...texts, contentsDigest(files)] : [];
  }));
}

/** Changes with any file that the project's scripts may read, except hidden ones. @param {string} root */
export function sourcesDigest(root) {
  return digest(filesBelow(root).map((path) => `${path} ${lstatSync(path, { throwIfNoEntry: false })?.mtimeMs}`).join("\0"));
}
