// Installs the project's packages, as [packages] in euston.toml says.

import { existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { BuildError, warn } from "../report.mjs";
import { packageSettings } from "../settings.mjs";
import { installProject } from "./project.mjs";
import { compareWithProject, installReleased } from "./released.mjs";
import { packageOf } from "./workspace.mjs";

/** Exists from the installation by a build command until that build's `--prepare`. */
const BY_COMMAND = ".euston/typescript-installed-by-command";

/** For a build command. @param {string} directory The package's. */
export function installForCommand(directory) {
  if (directory !== "." && !existsSync(join(directory, "package.json"))) throw new BuildError(`${directory} has no package.json`);
  const { followsProject, scripts } = packageSettings();
  if (followsProject) installProject(directory, scripts, false);
  else if (directory === ".") installReleased(true);
  else throw new BuildError(`installing the packages of ${directory} requires \`install = "project"\` under [packages] in euston.toml`);
  mkdirSync(".euston", { recursive: true });
  writeFileSync(BY_COMMAND, "");
}

/** @param {string} entry It need not exist. */
export function prepare(entry) {
  const { followsProject, scripts } = packageSettings();
  const isAfterCommand = existsSync(BY_COMMAND);
  rmSync(BY_COMMAND, { force: true });
  if (!followsProject) {
    installReleased();
    return compareWithProject(entry, isAfterCommand);
  }
  for (const name of installProject(packageOf(entry), scripts, isAfterCommand)) warn(`\`scripts\` under [packages] in euston.toml lists ${name}, which is not an installed dependency`);
}
