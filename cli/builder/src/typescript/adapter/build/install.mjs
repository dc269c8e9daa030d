// Runs npm, and installs the toolchain into the user's cache.

import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, renameSync, rmSync, symlinkSync, unlinkSync, writeFileSync } from "node:fs";
import { homedir } from "node:os";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { currentPlatform, packagesFor } from "./lock.mjs";
import { BuildError, say } from "./report.mjs";

export const ADAPTER = fileURLToPath(new URL("..", import.meta.url));
const INSTALL_MILLISECONDS = 20 * 60_000;
// Install scripts mostly compile native code, which a sandbox cannot load.
export const NPM_OPTIONS = ["--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier", "--loglevel=error"];
// The user's settings must not change which packages of the lock file are installed, or where.
const NPM_CI = ["npm", "ci", "--include=optional", "--include=peer", "--legacy-peer-deps=false", "--install-strategy=hoisted", ...NPM_OPTIONS];

/** @param {(string | Uint8Array)[]} parts */
export function digest(...parts) {
  return parts.reduce((hash, part) => hash.update(part).update("\0"), createHash("sha256")).digest("hex");
}

/** @param {string} path */
export function readIfPresent(path) {
  return existsSync(path) ? readFileSync(path, "utf8") : "";
}

/** Runs a program, and returns why it has failed, if it has. @param {string[]} command @param {import("node:child_process").SpawnSyncOptions} [options] */
export function execute(command, options) {
  // Only a shell starts a script without `#!`, such as that of pnpm 12.
  const { status, signal, error } = spawnSync("/bin/sh", ["-c", 'exec "$@"', "sh", ...command], { stdio: ["ignore", 2, 2], timeout: INSTALL_MILLISECONDS, ...options });
  return status === 0 ? undefined : (error?.message ?? (signal ? `it got ${signal}` : "see its output above"));
}

/** @param {string[]} command @param {string} what @param {import("node:child_process").SpawnSyncOptions} [options] */
export function run(command, what, options, isAnnounced = false) {
  if (!isAnnounced) say(`installing ${what} with ${command[0]}`);
  const problem = execute(command, options);
  if (problem) throw new BuildError(`${command[0]} could not install ${what}: ${problem}`);
}

/** Returns the toolchain's directory. */
export function installToolchain() {
  const name = `typescript-${digest(...readLock(ADAPTER), process.platform, process.arch).slice(0, 12)}`;
  // Imports in this file resolve among the toolchain's packages.
  return installLocked(ADAPTER, name, "the shared TypeScript toolchain", (directory) => writeFileSync(join(directory, "import.mjs"), "export default (name) => import(name);\n"));
}

/** @param {string} directory */
function readLock(directory) {
  return ["package.json", "package-lock.json"].map((name) => readFileSync(join(directory, name), "utf8"));
}

/** Returns a directory of the cache, which `fill` makes unless it exists. @param {string} name @param {(directory: string) => void} fill */
export function cached(name, fill) {
  const cache = process.env.EUSTON_CACHE || join(homedir(), ".cache/euston");
  const directory = resolve(cache, name);
  if (existsSync(directory)) return directory;

  mkdirSync(cache, { recursive: true });
  const partial = mkdtempSync(`${directory}.partial-`);
  try {
    fill(partial);
    renameSync(partial, directory);
  } catch (error) {
    // Another build may have finished first.
    if (!existsSync(directory)) throw error;
  } finally {
    rmSync(partial, { recursive: true, force: true });
  }
  return directory;
}

/**
 * Installs the packages that `source` locks into a directory of the cache, unless it exists, and returns that.
 * @param {string} source @param {string} name @param {string} what @param {(directory: string) => void} finish
 */
export function installLocked(source, name, what, finish) {
  const [manifest, lock] = readLock(source);
  return cached(name, (partial) => {
    writeFileSync(join(partial, "package.json"), manifest);
    writeFileSync(join(partial, "package-lock.json"), lock);
    // The project's settings may name a mirror.
    symlinkSync(resolve(".npmrc"), join(partial, ".npmrc"));
    run([...NPM_CI, ...networkOptions(), "--prefix", realpathSync(partial)], what);
    unlinkSync(join(partial, ".npmrc"));
    // Native programs are optional dependencies, which npm leaves out without an error if it cannot download or verify them.
    const missing = packagesFor(JSON.parse(lock), currentPlatform()).filter((path) => !existsSync(join(partial, path, "package.json")));
    if (missing.length > 0) {
      const names = missing.map((path) => path.split("node_modules/").at(-1)).join(", ");
      throw new BuildError(`npm could not install ${names} for ${what}: the download failed, or does not have the locked hash`);
    }
    finish(partial);
  });
}

/** @typedef {Record<string, any> & { name?: string, packageManager?: string } & Partial<Record<"scripts" | "dependencies" | "devDependencies" | "optionalDependencies", Record<string, string>>>} Manifest */

/** One of the project's own, which is empty if it is absent. @returns {Manifest} */
export function readManifest(directory = ".") {
  const path = join(directory, "package.json");
  try {
    return JSON.parse(readIfPresent(path).replace(/^\uFEFF/, "") || "{}") ?? {};
  } catch (error) {
    throw new BuildError(`${path} is not valid JSON: ${/** @type {Error} */ (error).message}`);
  }
}

/** A package.json, or nothing if it is absent or invalid. @param {string} directory @returns {Manifest | undefined} */
export function manifestIn(directory) {
  try {
    return JSON.parse(readFileSync(join(directory, "package.json"), "utf8").replace(/^\uFEFF/, ""));
  } catch {
    return undefined;
  }
}

/** An HTTP error below 500 counts as an answer, because a mirror need not implement `ping`. */
function registryAnswers() {
  const args = ["ping", "--force", "--fetch-retries=0", "--fetch-timeout=10000", ...NPM_OPTIONS];
  const { status, stderr } = spawnSync("npm", args, { encoding: "utf8", timeout: 60_000 });
  return status === 0 || /\bE4\d\d\b/.test(stderr);
}

/** By itself, npm uses its cache or fails only after up to 16 minutes of retries for each package. */
export function networkOptions() {
  if (registryAnswers()) return [];
  say("npm's registry is unreachable, so cached packages are used");
  return ["--prefer-offline", "--fetch-retries=0", `--fetch-timeout=${process.env.npm_config_fetch_timeout || 20_000}`];
}
