// The table [packages] of euston.toml, which the CLI passes in EUSTON_PACKAGES.

import { BuildError } from "./report.mjs";

/** @typedef {{ followsProject: boolean, scripts: string[] }} PackageSettings `scripts` names the dependencies whose install scripts run. */

/** @returns {PackageSettings} */
export function packageSettings(text = process.env.EUSTON_PACKAGES) {
  const { install = "dependencies", scripts = [], omit = [], override = [] } = JSON.parse(text || "{}");
  if (install !== "project" && install !== "dependencies") throw new BuildError(`\`install\` in EUSTON_PACKAGES is ${JSON.stringify(install)}, but must be project or dependencies`);
  if (omit.length + override.length > 0) throw new BuildError("`omit` and `override` under [packages] apply only to Python; use the overrides of package.json");
  if (scripts.length > 0 && install !== "project") throw new BuildError('`scripts` under [packages] requires `install = "project"`');
  return { followsProject: install === "project", scripts };
}
