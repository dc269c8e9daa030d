// Finds and runs install scripts: the project's own, and those of the dependencies that euston.toml lists.

import { existsSync, readdirSync, realpathSync } from "node:fs";
import { join, relative } from "node:path";
import { execute, manifestIn, readIfPresent } from "../install.mjs";
import { BuildError, say } from "../report.mjs";
import { inOrderOfUse } from "./workspace.mjs";

/** @typedef {import("./workspace.mjs").Package} Package */
/** @typedef {import("./workspace.mjs").Workspace} Workspace */
/** @typedef {import("./manager.mjs").Manager} Manager */

const INSTALL = ["preinstall", "install", "postinstall"];
const PREPARE = ["preprepare", "prepare", "postprepare"];

/** @param {Package} one @param {string[]} events */
function defined({ manifest }, events) {
  return events.filter((event) => manifest.scripts?.[event]);
}

/** The scripts that an installation runs in one of the workspace's packages. @param {Package} one @param {boolean} isRoot @param {Pick<Manager, "name" | "major">} manager */
export function ownEvents(one, isRoot, { name, major }) {
  if (name === "yarn" && major >= 2) return defined(one, INSTALL);
  if (isRoot) return defined(one, [...INSTALL, ...(name === "npm" || name === "yarn" ? ["prepublish"] : []), ...PREPARE]);
  return defined(one, name === "yarn" ? INSTALL : [...INSTALL, ...(name === "npm" ? ["prepare"] : PREPARE)]);
}

/** Whether the project's own settings turn its install scripts off. @param {string} root */
export function disablesScripts(root) {
  return [".npmrc", ".yarnrc", "pnpm-workspace.yaml"].some((name) => /^(--)?(install\.)?ignore(-s|S)cripts\s*[=: ]\s*"?true/m.test(readIfPresent(join(root, name))));
}

/** @param {Package} one @param {string} event @param {Manager} manager */
export function runScript({ directory }, event, { name, env }) {
  const what = `the script \`${event}\` of ${join(directory, "package.json")}`;
  say(`running ${what}`);
  const problem = execute([name, "run", event], { cwd: directory, env, timeout: undefined });
  if (problem) throw new BuildError(`${what} failed: ${problem}`);
}

/** Runs those of the members first, each after its dependencies. @param {Workspace} workspace @param {Manager} manager @param {(event: string, isRoot: boolean) => boolean} isWanted */
export function runOwnScripts({ packages: [root, ...members] }, manager, isWanted) {
  const { name, major } = manager;
  const runsHooks = !(name === "yarn" && major >= 2) && !(name === "pnpm" && major < 9);
  for (const one of [...inOrderOfUse(members, members), root]) {
    const events = ownEvents(one, one === root, manager);
    const isHook = (/** @type {string} */ event) => runsHooks && /^(pre|post)(install|prepare)$/.test(event) && events.includes(event.replace(/^(pre|post)/, ""));
    for (const event of events) if (!isHook(event) && isWanted(event, one === root)) runScript(one, event, manager);
  }
}

/** Every installed dependency, in the layout of any manager. @param {Workspace} workspace */
export function installedPackages({ packages }) {
  const seen = new Set(packages.map(({ directory }) => realpathSync(directory)));
  const list = (/** @type {string} */ path) => (existsSync(path) ? readdirSync(path, { withFileTypes: true }).filter((entry) => !entry.isFile()).map(({ name }) => join(path, name)) : []);
  /** @param {string} directory @returns {Package[]} */
  const below = (directory) => list(join(directory, "node_modules")).flatMap((path) => {
    if (/\/\.(pnpm|store|bun)$/.test(path)) return list(path).flatMap((entry) => [...visit(join(entry, "package")), ...below(entry)]);
    return /\/\.[^/]*$/.test(path) ? [] : /\/@[^/]*$/.test(path) ? list(path).flatMap(visit) : visit(path);
  });
  /** @param {string} path @returns {Package[]} */
  const visit = (path) => {
    const real = existsSync(path) ? realpathSync(path) : undefined;
    if (!real || seen.has(real)) return [];
    seen.add(real);
    const manifest = manifestIn(real);
    return manifest ? [{ directory: relative(".", real), manifest }, ...below(real)] : [];
  };
  return packages.flatMap(({ directory }) => below(directory));
}

/** npm compiles a package that has no script for that. @param {Package} one */
function needsCompiler(one) {
  return existsSync(join(one.directory, "binding.gyp")) && one.manifest.gypfile !== false && defined(one, ["preinstall", "install"]).length === 0;
}

/** @param {Package} one A dependency. */
export function hasInstallScript(one) {
  return defined(one, INSTALL).length > 0 || needsCompiler(one);
}

/** npm runs them whatever the project's manager is, because it is the only one that runs a script in any directory. @param {Package[]} listed @param {Manager} manager */
export function runDependencyScripts(listed, { env }) {
  for (const one of inOrderOfUse(listed, listed)) {
    const compiles = needsCompiler(one) ? [["exec", "--call", "node-gyp rebuild"]] : [];
    // Without the options, npm would also run hooks, and check the package's `devEngines`.
    const commands = [...compiles, ...defined(one, INSTALL).map((event) => ["run", event, "--ignore-scripts", "--force"])];
    if (commands.length > 0) say(`running the install scripts of ${one.manifest.name}`);
    for (const args of commands) {
      const problem = execute(["npm", ...args, "--prefix=.", "--loglevel=error", "--no-update-notifier"], { cwd: one.directory, env });
      if (problem) throw new BuildError(`an install script of ${one.manifest.name} failed: ${problem}`);
    }
  }
}

/** @param {string[]} names Of dependencies. */
export function skippedAdvice(names) {
  return `the install scripts of ${names.join(", ")} did not run; if one is needed, list its package as in \`scripts = ["${names[0]}"]\` under [packages] in euston.toml`;
}
