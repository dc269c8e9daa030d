// A build command: installs the packages, and runs the `build` scripts of a package and of the workspace's packages that it uses.
// Run in the project's directory: node run-build.mjs [DIRECTORY]

import { relative } from "node:path";
import { buildServer } from "./build/packages/frameworks.mjs";
import { installForCommand } from "./build/packages/index.mjs";
import { chooseManager, provideManager } from "./build/packages/manager.mjs";
import { withAdvice } from "./build/packages/project.mjs";
import { runScript } from "./build/packages/scripts.mjs";
import { inOrderOfUse, workspaceOf } from "./build/packages/workspace.mjs";
import { say } from "./build/report.mjs";

/** @param {string} directory */
async function runBuild(directory) {
  installForCommand(directory);
  const workspace = workspaceOf(directory);
  const { root, packages } = workspace;
  const built = inOrderOfUse(packages.filter((one) => one.directory === directory), packages).filter(({ manifest }) => manifest.scripts?.build);
  if (built.length === 0) return;
  const manager = provideManager(chooseManager(workspace), root);
  for (const one of built) {
    const build = (/** @type {Record<string, string>} */ variables) => withAdvice(() => runScript(one, "build", { ...manager, env: { ...manager.env, ...variables } }));
    if (one.directory === directory) await buildServer(one, root, build);
    else build({});
  }
}

try {
  await runBuild(relative(".", process.argv[2] ?? ".") || ".");
} catch (error) {
  say(`error: ${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}
