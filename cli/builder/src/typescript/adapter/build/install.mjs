// Installs the toolchain into the user's cache, and the project's packages into the project.

import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, renameSync, rmSync, symlinkSync, unlinkSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { homedir } from "node:os";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { currentPlatform, packagesFor } from "./lock.mjs";
import { BuildError, say } from "./report.mjs";

export const ADAPTER = fileURLToPath(new URL("..", import.meta.url));
const INSTALL_MILLISECONDS = 20 * 60_000;
// Install scripts mostly compile native code, which a sandbox cannot load.
const NPM_OPTIONS = ["--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier", "--loglevel=error"];
const NPM_INSTALL = ["npm", "install", "--no-save", "--include=dev", ...NPM_OPTIONS];
// The user's settings must not change which packages of the lock file are installed, or where.
const NPM_CI = ["npm", "ci", "--include=optional", "--include=peer", "--legacy-peer-deps=false", "--install-strategy=hoisted", ...NPM_OPTIONS];
const OTHER_MANAGERS = { "pnpm-lock.yaml": "pnpm", "yarn.lock": "yarn", "bun.lock": "bun", "bun.lockb": "bun" };

/** @param {(string | Uint8Array)[]} parts */
export function digest(...parts) {
  return parts.reduce((hash, part) => hash.update(part).update("\0"), createHash("sha256")).digest("hex");
}

/** @param {string} path */
export function readIfPresent(path) {
  return existsSync(path) ? readFileSync(path, "utf8") : "";
}

/** @param {string[]} command @param {string} what */
function run([program, ...args], what) {
  say(`installing ${what} with ${program}`);
  const { status, error } = spawnSync(program, args, { stdio: ["ignore", 2, 2], timeout: INSTALL_MILLISECONDS });
  if (status !== 0) throw new BuildError(`${program} could not install ${what}: ${error?.message ?? "see its output above"}`);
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

/**
 * Installs the packages that `source` locks into a directory of the cache, unless it exists, and returns that.
 * @param {string} source @param {string} name @param {string} what @param {(directory: string) => void} finish
 */
export function installLocked(source, name, what, finish) {
  const [manifest, lock] = readLock(source);
  const cache = process.env.EUSTON_CACHE || join(homedir(), ".cache/euston");
  const directory = resolve(cache, name);
  if (existsSync(directory)) return directory;

  mkdirSync(cache, { recursive: true });
  const partial = mkdtempSync(`${directory}.partial-`);
  try {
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
    renameSync(partial, directory);
  } catch (error) {
    // Another build may have finished first.
    if (!existsSync(directory)) throw error;
  } finally {
    rmSync(partial, { recursive: true, force: true });
  }
  return directory;
}

/** @returns {{ packageManager?: string, dependencies?: Record<string, string>, devDependencies?: Record<string, string> }} */
export function readManifest() {
  try {
    return JSON.parse(readIfPresent("package.json").replace(/^\uFEFF/, "") || "{}");
  } catch (error) {
    throw new BuildError(`package.json is not valid JSON: ${/** @type {Error} */ (error).message}`);
  }
}

/** An HTTP error below 500 counts as an answer, because a mirror need not implement `ping`. */
function registryAnswers() {
  const args = ["ping", "--fetch-retries=0", "--fetch-timeout=10000", ...NPM_OPTIONS];
  const { status, stderr } = spawnSync("npm", args, { encoding: "utf8", timeout: 60_000 });
  return status === 0 || /\bE4\d\d\b/.test(stderr);
}

/** By itself, npm uses its cache or fails only after up to 16 minutes of retries for each package. */
function networkOptions() {
  if (registryAnswers()) return [];
  say("npm's registry is unreachable, so cached packages are used");
  return ["--prefer-offline", "--fetch-retries=0", `--fetch-timeout=${process.env.npm_config_fetch_timeout || 20_000}`];
}

/** The release that the project names, or one that reads its lock file. */
function pnpmVersion() {
  const named = /^pnpm@\d+\.\d+\.\d+/.exec(readManifest().packageManager ?? "")?.[0];
  return named ?? (readIfPresent("pnpm-lock.yaml").startsWith("lockfileVersion: '6") ? "pnpm@8.15.9" : "pnpm@10.18.3");
}

/** Installs if package.json or the lock file has changed, or a package is missing. Changes neither file. A build script may need the results of install scripts. */
export function installPackages(runsScripts = false) {
  const install = (/** @type {string[]} */ command, /** @type {string} */ what) => run(command.filter((word) => !runsScripts || word !== "--ignore-scripts"), what);
  const { dependencies, devDependencies } = readManifest();
  const names = Object.keys({ ...dependencies, ...devDependencies });
  const require = createRequire(join(process.cwd(), "package.json"));
  const isComplete = names.every((name) => require.resolve.paths(`${name}/x`)?.some((directory) => existsSync(join(directory, name))));
  const inputs = digest(...["package.json", "package-lock.json", ...Object.keys(OTHER_MANAGERS)].map(readIfPresent));
  const stamp = ".euston/typescript-packages";
  if (names.length === 0 || (isComplete && readIfPresent(stamp) === inputs)) return;

  const other = existsSync("package-lock.json") ? undefined : Object.entries(OTHER_MANAGERS).find(([lock]) => existsSync(lock));
  if (other && spawnSync(other[1], ["--version"], { stdio: "ignore", timeout: 60_000 }).status === 0) {
    run([other[1], "install", "--frozen-lockfile"], "the project's packages");
  } else if (other?.[1] === "pnpm" && (!isComplete || existsSync(stamp))) {
    install(["npx", "--yes", ...NPM_OPTIONS, ...networkOptions(), pnpmVersion(), "install", "--frozen-lockfile", "--prod=false", "--ignore-scripts", "--config.confirmModulesPurge=false"], "the packages of pnpm-lock.yaml");
  } else if (!other || !isComplete || existsSync(stamp)) {
    // npm follows the lock file of Yarn 1, but also rewrites it.
    const yarnLock = readIfPresent("yarn.lock");
    if (other && !yarnLock.includes("# yarn lockfile v1")) say(`warning: ${other[1]} is not installed, so the packages may have other versions than ${other[0]} lists`);
    // Yarn and npm 6 do not install peer dependencies, so their locks may have conflicting ones.
    const hasLegacyLock = other?.[1] === "yarn" || /"lockfileVersion": 1\b/.test(readIfPresent("package-lock.json"));
    try {
      install([...NPM_INSTALL, ...(hasLegacyLock ? ["--legacy-peer-deps"] : []), ...networkOptions()], "the project's packages");
    } finally {
      if (readIfPresent("yarn.lock") !== yarnLock) writeFileSync("yarn.lock", yarnLock);
    }
  }
  mkdirSync(".euston", { recursive: true });
  writeFileSync(stamp, inputs);
}
