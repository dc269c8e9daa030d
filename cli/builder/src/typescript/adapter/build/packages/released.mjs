// Installs with `install = "dependencies"`, as projects did before that setting, and tells where "project" would differ.

import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";
import { digest, execute, networkOptions, NPM_OPTIONS, readIfPresent, readManifest, run } from "../install.mjs";
import { warn } from "../report.mjs";
import { isComplete, preserving } from "./dependencies.mjs";
import { chooseManager, installedVersion, usesPlugAndPlay } from "./manager.mjs";
import { disablesScripts, hasInstallScript, installedPackages, ownEvents } from "./scripts.mjs";
import { INSTALLED } from "./state.mjs";
import { dependenciesOf, packageOf, readPackage, workspacesFor } from "./workspace.mjs";

const NPM_INSTALL = ["npm", "install", "--no-save", "--include=dev", ...NPM_OPTIONS];
const OTHER_MANAGERS = { "pnpm-lock.yaml": "pnpm", "yarn.lock": "yarn", "bun.lock": "bun", "bun.lockb": "bun" };

/** The release that the project names, or one that reads its lock file. */
function pnpmVersion() {
  const named = /^pnpm@\d+\.\d+\.\d+/.exec(readManifest().packageManager ?? "")?.[0];
  return named ?? (readIfPresent("pnpm-lock.yaml").startsWith("lockfileVersion: '6") ? "pnpm@8.15.9" : "pnpm@10.18.3");
}

/** The lock file and its manager, unless that is npm. */
function otherManager() {
  return existsSync("package-lock.json") ? undefined : Object.entries(OTHER_MANAGERS).find(([lock]) => existsSync(lock));
}

function hasDependencies() {
  const { dependencies, devDependencies } = readManifest();
  return Object.keys({ ...dependencies, ...devDependencies }).length > 0;
}

/** Installs if package.json or the lock file has changed, or a package is missing. Changes neither file. A build script may need the results of install scripts. */
export function installReleased(runsScripts = false) {
  const install = (/** @type {string[]} */ command, /** @type {string} */ what) => run(command.filter((word) => !runsScripts || word !== "--ignore-scripts"), what);
  const wasComplete = isComplete([readPackage(".")]);
  const inputs = digest(...["package.json", "package-lock.json", ...Object.keys(OTHER_MANAGERS)].map(readIfPresent));
  if (!hasDependencies() || (wasComplete && readIfPresent(INSTALLED) === inputs)) return;

  const other = otherManager();
  if (other && spawnSync(other[1], ["--version"], { stdio: "ignore", timeout: 60_000 }).status === 0) {
    run([other[1], "install", "--frozen-lockfile"], "the project's packages");
  } else if (other?.[1] === "pnpm" && (!wasComplete || existsSync(INSTALLED))) {
    install(["npx", "--yes", ...NPM_OPTIONS, ...networkOptions(), pnpmVersion(), "install", "--frozen-lockfile", "--prod=false", "--ignore-scripts", "--config.confirmModulesPurge=false"], "the packages of pnpm-lock.yaml");
  } else if (!other || !wasComplete || existsSync(INSTALLED)) {
    if (other && !readIfPresent("yarn.lock").includes("# yarn lockfile v1")) warn(`${other[1]} is not installed, so the packages may have other versions than ${other[0]} lists`);
    // Yarn and npm 6 do not install peer dependencies, so their locks may have conflicting ones.
    const hasLegacyLock = other?.[1] === "yarn" || /"lockfileVersion": 1\b/.test(readIfPresent("package-lock.json"));
    // npm follows the lock file of Yarn 1, but also rewrites it.
    preserving(["yarn.lock"], () => install([...NPM_INSTALL, ...(hasLegacyLock ? ["--legacy-peer-deps"] : []), ...networkOptions()], "the project's packages"));
  }
  mkdirSync(".euston", { recursive: true });
  writeFileSync(INSTALLED, inputs);
}

/** Whether `npm ci` refuses the lock file. It is asked only if the lock records other requirements. @param {import("./workspace.mjs").Package[]} packages */
function isOutdated(packages) {
  const locked = /** @type {Record<string, any> | undefined} */ (JSON.parse(readIfPresent("package-lock.json") || "{}").packages);
  if (!locked || packages.every((one) => isDeepStrictEqual(dependenciesOf(one), dependenciesOf({ ...one, manifest: locked[one.directory.replace(/^\.$/, "")] ?? {} })))) return false;
  return execute(["npm", "ci", "--dry-run", "--offline", ...NPM_OPTIONS], { stdio: "ignore" }) !== undefined;
}

/** What "project" would do with a workspace. @param {import("./workspace.mjs").Workspace} workspace @param {boolean} ranScripts Whether this build's command has installed. */
function differencesOf(workspace, ranScripts) {
  const { root, packages } = workspace;
  const { name, lock, version } = chooseManager(workspace);
  const isModernYarn = name === "yarn" && /^__metadata:/m.test(readIfPresent(`${root}/yarn.lock`));
  const events = disablesScripts(root) ? [] : packages.flatMap((one, index) => ownEvents(one, index === 0, { name, major: isModernYarn ? 4 : 1 }));
  const own = events.length > 0 ? [`run the project's ${[...new Set(events)].map((event) => `\`${event}\``).join(" and ")}`] : [];
  if (root !== "." || !hasDependencies()) return isComplete(packages) ? (ranScripts || root !== "." ? [] : own) : [`install the packages of ${root === "." ? "the workspace" : root}`, ...own];

  const other = otherManager()?.[1];
  const found = other && installedVersion(other, ".");
  const used = found || other === "pnpm" ? other : "npm";
  const release = found ?? (used === "pnpm" ? pnpmVersion().slice("pnpm@".length) : version && installedVersion("npm", "."));
  const differences = [];
  if (name !== "bun" && (used !== name || (/^\d+\.\d+\.\d+/.test(version ?? "") && version !== release))) differences.push(`install with ${name}${version ? ` ${version}` : ""}`);
  else if (isModernYarn && usesPlugAndPlay(root)) differences.push("install the packages into node_modules, where the build can read them");
  if (lock === "package-lock.json" && isOutdated(packages)) differences.push("refuse package-lock.json, which disagrees with package.json");
  if (!ranScripts && !found) return [...differences, ...own];
  // From release 10, pnpm runs only those that the project allows.
  const settings = used === "pnpm" && parseInt(release ?? "") >= 10 ? JSON.stringify(packages[0].manifest.pnpm ?? {}) + readIfPresent("pnpm-workspace.yaml") : undefined;
  const built = disablesScripts(root) ? [] : installedPackages(workspace).filter(hasInstallScript).map(({ manifest }) => manifest.name ?? "").filter((one) => settings?.includes(one) ?? true);
  return built.length > 0 ? [...differences, `skip the install scripts of ${[...new Set(built)].sort().join(", ")} unless \`scripts\` lists them`] : differences;
}

/** @param {string[]} differences Each completes the sentence "the build would". */
export function warnOfDifferences(differences) {
  if (differences.length > 0) warn(`with \`install = "project"\` under [packages] in euston.toml, the build would ${differences.join("; ")}`);
}

/** @param {string} entry @param {boolean} ranScripts Whether this build's command has installed. */
export function compareWithProject(entry, ranScripts) {
  try {
    const start = packageOf(entry);
    const differences = workspacesFor(start).flatMap((workspace) => differencesOf(workspace, ranScripts));
    warnOfDifferences([...differences, ...(start === "." ? [] : [`start the process in ${start}`])]);
  } catch (error) {
    // A released project still builds with a file that only the comparison reads.
    warnOfDifferences([`fail: ${/** @type {Error} */ (error).message}`]);
  }
}
