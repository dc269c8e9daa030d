// Installs with `install = "project"`: as the project's own manager does, but without the scripts of unlisted dependencies.

import { randomUUID } from "node:crypto";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { BuildError, say, warn } from "../report.mjs";
import { installDependencies, isComplete } from "./dependencies.mjs";
import { chooseManager, provideManager } from "./manager.mjs";
import { disablesScripts, hasInstallScript, installedPackages, ownEvents, runDependencyScripts, runOwnScripts, skippedAdvice } from "./scripts.mjs";
import { INSTALLED, inputsDigest, patchesDigest, readStates, sourcesDigest, writeState } from "./state.mjs";
import { dependenciesOf, LOCKS, workspacesFor } from "./workspace.mjs";

/** @typedef {import("./workspace.mjs").Workspace} Workspace */
/** @typedef {import("./state.mjs").State} State */

/** The last installation's dependencies whose scripts have not run. */
export function skippedPackages() {
  return [...new Set(Object.values(readStates()).flatMap((state) => state?.skipped ?? []))];
}

/** Adds the skipped scripts to the failure of one of the project's, which may need their results. @param {() => void} action */
export function withAdvice(action) {
  try {
    action();
  } catch (error) {
    const names = skippedPackages();
    throw error instanceof BuildError && names.length > 0 ? new BuildError(`${error.message}\nnote: ${skippedAdvice(names)}`) : error;
  }
}

/** @param {Workspace} workspace @param {string[]} listed @param {State | undefined} last @param {string} patches @returns {State} */
function installAll(workspace, listed, last, patches) {
  const { root, packages } = workspace;
  const choice = chooseManager(workspace);
  const manager = provideManager(choice, root);
  const unused = Object.entries(LOCKS).filter(([lock, name]) => name !== choice.name && existsSync(join(root, lock)));
  for (const [lock] of unused) warn(`${join(root, lock)} is not used, because the project's manager is ${choice.name}; \`packageManager\` in package.json chooses another`);
  if (last && last.patches !== patches) {
    say("the install scripts or patches have changed, so all packages are installed again");
    for (const { directory } of packages) rmSync(join(directory, "node_modules"), { recursive: true, force: true });
  }
  const state = { inputs: "", patches, sources: "", skipped: [], unknown: [] };
  writeState(root, state);
  const runsScripts = !disablesScripts(root);
  // Yarn 1 runs this before it installs, so it may write the registry's settings.
  const isEarly = (/** @type {string} */ event, /** @type {boolean} */ isRoot) => isRoot && event === "preinstall" && manager.name === "yarn" && manager.major === 1;
  if (runsScripts) runOwnScripts(workspace, manager, isEarly);
  installDependencies(workspace, manager, manager.name === choice.name ? choice.lock : undefined);
  writeFileSync(INSTALLED, randomUUID());

  const installed = installedPackages(workspace);
  const isListed = (/** @type {import("./workspace.mjs").Package} */ { manifest }) => listed.includes(manifest.name ?? "");
  const skipped = [...new Set(installed.filter((one) => hasInstallScript(one) && !isListed(one)).map(({ manifest }) => manifest.name ?? ""))].sort();
  const unknown = listed.filter((name) => !installed.some(({ manifest }) => manifest.name === name));
  writeState(root, { ...state, skipped, unknown });
  runDependencyScripts(installed.filter(isListed), manager);
  const hasScripts = packages.some((one, index) => ownEvents(one, index === 0, manager).length > 0);
  if (hasScripts && !runsScripts) say("the project's own install scripts do not run, because its settings have `ignore-scripts`");
  if (runsScripts) withAdvice(() => runOwnScripts(workspace, manager, (event, isRoot) => !isEarly(event, isRoot)));
  if (skipped.length > 0 && skipped.join() !== last?.skipped.join()) say(skippedAdvice(skipped));
  return { inputs: inputsDigest(workspace), patches, sources: hasScripts && runsScripts ? sourcesDigest(root) : "", skipped, unknown };
}

/** @param {Workspace} workspace @param {string[]} listed @param {boolean} isAfterBuild @returns {State} */
function update(workspace, listed, isAfterBuild) {
  const { root, packages } = workspace;
  const [last, patches] = [readStates()[root], patchesDigest(workspace, listed)];
  if (!last || last.inputs !== inputsDigest(workspace) || last.patches !== patches || !isComplete(packages)) return installAll(workspace, listed, last, patches);
  if (!last.sources) return last;
  // The scripts may generate code from the project's files. The build's output is not their input.
  if (!isAfterBuild && last.sources !== sourcesDigest(root)) withAdvice(() => runOwnScripts(workspace, provideManager(chooseManager(workspace), root), () => true));
  return { ...last, inputs: inputsDigest(workspace), sources: sourcesDigest(root) };
}

/**
 * Returns the listed names that are no dependencies.
 * @param {string} directory The package's. @param {string[]} listed The dependencies whose scripts run. @param {boolean} isAfterBuild Whether this build's command has installed.
 */
export function installProject(directory, listed, isAfterBuild) {
  const hasWork = (/** @type {Workspace} */ { packages }) => packages.length > 1 || Object.keys(dependenciesOf(packages[0])).length + ownEvents(packages[0], true, { name: "npm", major: 0 }).length > 0;
  const states = workspacesFor(directory).filter(hasWork).map((workspace) => {
    const state = update(workspace, listed, isAfterBuild);
    writeState(workspace.root, state);
    return state;
  });
  return listed.filter((name) => states.every(({ unknown }) => unknown.includes(name)));
}
