// Installs a workspace's dependencies as its lock file lists them, without running a script.

import { existsSync, mkdirSync, readFileSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join, resolve } from "node:path";
import { networkOptions, NPM_OPTIONS, readIfPresent, run } from "../install.mjs";
import { BuildError } from "../report.mjs";
import { usesPlugAndPlay } from "./manager.mjs";
import { dependenciesOf } from "./workspace.mjs";

/** @typedef {import("./workspace.mjs").Workspace} Workspace */

/** Yarn deletes these when it installs with another linker. */
const PLUG_AND_PLAY = [".pnp.cjs", ".pnp.js", ".pnp.data.json", ".pnp.loader.mjs"];

/** Whether each package finds its direct dependencies. @param {import("./workspace.mjs").Package[]} packages */
export function isComplete(packages) {
  return packages.every(({ directory, manifest }) => {
    const require = createRequire(resolve(directory, "package.json"));
    return Object.keys({ ...manifest.dependencies, ...manifest.devDependencies }).every((name) => require.resolve.paths(`${name}/x`)?.some((path) => existsSync(join(path, name))));
  });
}

/** Yarn 1 compares only the root's package.json with a frozen lock. @param {Workspace} workspace */
function checkYarnLock({ root, packages }) {
  const headings = readIfPresent(join(root, "yarn.lock")).split(/\r?\n/).filter((line) => /^\S.*:$/.test(line));
  const locked = new Set(headings.flatMap((line) => line.slice(0, -1).replaceAll('"', "").split(", ")));
  for (const one of packages.slice(1)) {
    const isLocal = (/** @type {string} */ name, /** @type {string} */ range) => /^(file:|link:|\.)/.test(range) || packages.some(({ manifest }) => manifest.name === name);
    const missing = Object.entries(dependenciesOf(one)).find(([name, range]) => !locked.has(`${name}@${range}`) && !isLocal(name, range));
    if (missing) throw new BuildError(`${join(root, "yarn.lock")} lacks ${missing.join("@")} of ${join(one.directory, "package.json")}; run \`yarn install\` to update it`);
  }
}

/** Runs `action`, and then restores the files as they were. @param {string[]} paths @param {() => void} action */
export function preserving(paths, action) {
  const saved = paths.filter(existsSync).map((path) => ({ path, bytes: readFileSync(path), status: statSync(path) }));
  try {
    action();
  } finally {
    for (const { path, bytes, status } of saved.filter((one) => !existsSync(one.path) || !readFileSync(one.path).equals(one.bytes))) {
      writeFileSync(path, bytes, { mode: status.mode });
      utimesSync(path, status.atime, status.mtime);
    }
  }
}

/**
 * Keeps what is already installed, so that the native builds of the developer's own installation last.
 * @param {Workspace} workspace @param {import("./manager.mjs").Manager} manager @param {string | undefined} lock One that the manager reads.
 */
export function installDependencies(workspace, { name, major, env }, lock) {
  const { root } = workspace;
  const what = lock ? `the packages of ${join(root, lock)}` : `the packages of ${join(root, "package.json")}`;
  /** @param {string[]} args @param {import("node:child_process").SpawnSyncOptions} [options] */
  const call = (args, options) => run([name, ...args], what, { cwd: root, env, ...options });
  if (name === "npm") {
    // npm 6 did not install peer dependencies, so its locks may have conflicting ones.
    const isOld = lock && /"lockfileVersion": 1\b/.test(readIfPresent(join(root, lock)));
    const options = ["--include=dev", ...NPM_OPTIONS, ...(isOld ? ["--legacy-peer-deps"] : []), ...networkOptions()];
    if (lock && !existsSync(join(root, "node_modules"))) return call(["ci", ...options]);
    if (lock) call(["ci", "--dry-run", ...options], { stdio: ["ignore", "ignore", 2] });
    // npm would also rewrite the lock file of Yarn 1.
    preserving([join(root, "yarn.lock")], () => run(["npm", "install", "--no-save", "--package-lock", ...options], what, { cwd: root, env }, Boolean(lock)));
  } else if (name === "pnpm") {
    // A script that edits a hard link would change the store of all projects.
    const settings = ["--config.confirmModulesPurge=false", "--config.package-import-method=clone-or-copy", "--config.optimistic-repeat-install=false"];
    call(["install", lock ? "--frozen-lockfile" : "--config.lockfile=false", "--ignore-scripts", ...settings], { env: { ...env, NODE_ENV: undefined } });
  } else if (name === "bun") {
    call(["install", lock ? "--frozen-lockfile" : "--no-save", "--ignore-scripts"]);
  } else if (major === 1) {
    if (lock) checkYarnLock(workspace);
    call(["install", lock ? "--frozen-lockfile" : "--no-lockfile", "--ignore-scripts", "--production=false", "--check-files", "--non-interactive", "--disable-pnp"]);
  } else {
    const args = ["install", lock ? "--immutable" : "--no-immutable", major === 2 ? "--skip-builds" : "--mode=skip-build"];
    if (!usesPlugAndPlay(root)) return call(args);
    preserving(PLUG_AND_PLAY.map((file) => join(root, file)), () => call(args));
    // Such a project's .gitignore does not list the directory.
    mkdirSync(join(root, "node_modules"), { recursive: true });
    writeFileSync(join(root, "node_modules/.gitignore"), "*\n");
  }
}
