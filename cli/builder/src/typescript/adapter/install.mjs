// Installs the project's packages as its lock file lists them, for a build script that runs before build.mjs.

import { installPackages } from "./build/install.mjs";
import { say } from "./build/report.mjs";

try {
  installPackages(true);
} catch (error) {
  say(`error: ${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}
