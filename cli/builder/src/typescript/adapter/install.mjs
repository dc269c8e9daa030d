// Installs the project's packages, for a build command. Run in the project's directory: node install.mjs [DIRECTORY]

import { relative } from "node:path";
import { installForCommand } from "./build/packages/index.mjs";
import { say } from "./build/report.mjs";

try {
  installForCommand(relative(".", process.argv[2] ?? ".") || ".");
} catch (error) {
  say(`error: ${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}
