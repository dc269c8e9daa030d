// Chooses a workspace's package manager, and provides the release that the project names.

import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, readdirSync, readFileSync, realpathSync, symlinkSync, unlinkSync } from "node:fs";
import { delimiter, join, resolve } from "node:path";
import { cached, digest, networkOptions, NPM_OPTIONS, readIfPresent, run } from "../install.mjs";
import { BuildError, warn } from "../report.mjs";
import { LOCKS } from "./workspace.mjs";

/** @typedef {{ name: string, lock?: string, version?: string, hash?: string }} Choice `version` may be a range. `hash` is Corepack's ALGORITHM.HEX. */
/** @typedef {{ name: string, major: number, env: NodeJS.ProcessEnv }} Manager `env` has it in PATH. */

/** The releases for a project that names none, by the first pattern that matches its lock file, and the major versions that also read it. @type {[string, RegExp, string, number, number][]} */
const RELEASES = [
  ["pnpm", /^lockfileVersion: '?5/, "7.33.7", 6, 7],
  ["pnpm", /^lockfileVersion: '?6/, "8.15.9", 8, 8],
  ["pnpm", /^/, "10.18.3", 9, Infinity],
  ["yarn", /^__metadata:\s+version: [1-6]\b/m, "3.8.7", 2, 3],
  ["yarn", /^__metadata:\s+version: [78]\b/m, "4.10.3", 4, 4],
  ["yarn", /^__metadata:/m, "4.19.0", 4, Infinity],
  ["yarn", /^/, "1.22.22", 1, 1],
];

/** The manager that package.json names, or else that of the lock file. @param {import("./workspace.mjs").Workspace} workspace @returns {Choice} */
export function chooseManager({ root, packages: [{ manifest }] }) {
  const locks = Object.entries(LOCKS).filter(([lock]) => existsSync(join(root, lock)));
  const [, field, version, hash] = /^(\w+)@(\d[\w.-]*)(?:\+(\w+\.[\da-f]+))?$/.exec(manifest.packageManager ?? "") ?? [];
  const [engine] = [manifest.devEngines?.packageManager ?? []].flat();
  const isPnpm = existsSync(join(root, "pnpm-workspace.yaml")) && (locks.length === 0 || existsSync(join(root, "pnpm-lock.yaml")));
  const name = field ?? engine?.name ?? (isPnpm ? "pnpm" : locks[0]?.[1]) ?? "npm";
  if ((manifest.packageManager && !field) || !Object.values(LOCKS).includes(name)) {
    throw new BuildError(`${join(root, "package.json")}: the package manager ${JSON.stringify(manifest.packageManager ?? name)} is not a release of npm, pnpm, yarn or bun, such as "pnpm@10.18.3"`);
  }
  const named = version ?? engine?.version ?? (name === "pnpm" ? manifest.engines?.pnpm : undefined);
  return { name, lock: locks.find(([, manager]) => manager === name)?.[0], version: named, hash };
}

/** The version of the program in PATH, if it runs. @param {string} name @param {string} cwd */
export function installedVersion(name, cwd, env = process.env) {
  // Corepack's stand-in would download a release from a registry of its own choice.
  const { status, stdout } = spawnSync("sh", ["-c", '"$0" --version', name], { cwd, env: { ...env, COREPACK_ENABLE_NETWORK: "0" }, encoding: "utf8", timeout: 60_000 });
  return status === 0 ? /^\d+\.\d+\.\d+\S*/m.exec(stdout)?.[0] : undefined;
}

/** @param {string} file @param {string} hash @param {string} what */
function verify(file, hash, what) {
  const [algorithm, expected] = hash.split(".");
  if (createHash(algorithm).update(readFileSync(file)).digest("hex") !== expected) throw new BuildError(`${what} does not have the hash that \`packageManager\` in package.json names`);
}

/** Installs a release into the cache, and returns the directory of its commands. @param {string} name @param {string} version @param {string | undefined} hash @param {string} root */
function fetchRelease(name, version, hash, root) {
  const isModernYarn = name === "yarn" && !/^\D*[01]\b/.test(version);
  const [specifier, what] = [`${isModernYarn ? "@yarnpkg/cli-dist" : name}@${version}`, `${name} ${version}`];
  const directory = cached(`${name}-${digest(version, hash ?? "", process.platform, process.arch).slice(0, 12)}`, (partial) => {
    const options = [...NPM_OPTIONS, ...networkOptions(), "--prefix", realpathSync(partial)];
    // The project's settings may name a mirror.
    symlinkSync(resolve(root, ".npmrc"), join(partial, ".npmrc"));
    run(["npm", "pack", specifier, ...options], what, { cwd: partial, stdio: ["ignore", "ignore", 2] });
    const archive = resolve(partial, readdirSync(partial).find((file) => file.endsWith(".tgz")) ?? "");
    if (hash && !isModernYarn) verify(archive, hash, what);
    run(["npm", "install", "--no-save", "--include=optional", "--bin-links", archive, ...options], `the dependencies of ${what}`, { cwd: partial });
    if (hash && isModernYarn) verify(join(partial, "node_modules/@yarnpkg/cli-dist/bin/yarn.js"), hash, what);
    for (const path of [archive, join(partial, ".npmrc")]) unlinkSync(path);
  });
  return join(directory, "node_modules/.bin");
}

/** Whether Yarn would keep the packages in archives, which only its own loader reads. @param {string} root */
export function usesPlugAndPlay(root) {
  return !/^nodeLinker: *["']?(node-modules|pnpm)\b/m.test(readIfPresent(join(root, ".yarnrc.yml")));
}

/** @param {Choice} choice @param {string} root @returns {Manager} */
export function provideManager({ name, lock, version, hash }, root) {
  const env = { ...process.env };
  let found = name === "npm" && !version ? "0" : installedVersion(name, root);
  if (name === "bun" && !found) {
    warn(`bun is not installed, so npm installs the packages, which may have other versions than ${lock ?? "bun"} lists`);
    return { name: "npm", major: 0, env };
  }
  const text = lock ? readIfPresent(join(root, lock)) : "";
  const [, , usual, oldest = 0, newest = Infinity] = RELEASES.find(([manager, pattern]) => manager === name && pattern.test(text)) ?? [];
  const wanted = version ?? (parseInt(found ?? "") >= oldest && parseInt(found ?? "") <= newest ? found : usual);
  if (wanted && wanted !== found && name !== "bun") {
    env.PATH = fetchRelease(name, wanted, hash, root) + delimiter + env.PATH;
    found = installedVersion(name, root, env);
    if (!found) throw new BuildError(`${name} ${wanted} does not start in ${resolve(root)}; it may need a later release than Node.js ${process.versions.node}`);
  }
  const major = parseInt(found ?? "");
  // Before it runs a script, pnpm would install again, with the scripts of dependencies.
  if (name === "pnpm") Object.assign(env, { [`${major >= 11 ? "pnpm" : "npm"}_config_verify_deps_before_run`]: "false" });
  if (name === "yarn" && major >= 2 && usesPlugAndPlay(root)) {
    // The state of the project's own installation stays as it is.
    const state = resolve(root, "node_modules/.euston");
    Object.assign(env, { YARN_NODE_LINKER: "node-modules", YARN_INSTALL_STATE_PATH: join(state, "install-state.gz"), YARN_PNP_UNPLUGGED_FOLDER: join(state, "unplugged") });
  }
  return { name, major, env };
}
