// Decides how much of the application runs during the build, and makes the component.

import { BuildError, say } from "../report.mjs";
import { componentize } from "../world.mjs";
import { packageLoaders } from "./bundle.mjs";
import { closeFactory } from "./factory.mjs";

/** @typedef {{ uses: { what: string, where: string, module?: string }[], output: string[], failure?: string }} Report */

/** @param {string} directory @param {string} toolchain @param {string} source @returns {Report} */
function attempt(directory, toolchain, source) {
  const { report, problem } = componentize(directory, toolchain, source, "handler");
  if (report && (!problem || report.failure || report.uses.length > 0)) return report;
  throw new BuildError(`cannot make the component: ${problem}`);
}

/**
 * Writes app.wasm into the directory, which has wit/. The snapshot holds the started application if its top level uses nothing
 * of the deployment. Otherwise it holds the loaded packages that do not, or else only compiled code.
 * @param {string} directory @param {string} toolchain @param {import("./bundle.mjs").Bundle} bundle @param {{ variables: string[], directory: string }} shared
 */
export function snapshot(directory, toolchain, bundle, shared) {
  const settings = JSON.stringify({ ...shared, sources: bundle.sources, lines: bundle.lines });
  /** @param {string[]} [preload] */
  const run = (preload) => attempt(directory, toolchain, `${closeFactory(bundle.code, preload)}function eustonSettings() { return ${settings}; }\n`);

  const { uses, output, failure } = run();
  // A missing variable may cause a failure that the deployment will not have, but not one of this kind.
  if (failure && (uses.length === 0 || /^(Error: Cannot find module|.* (is native code|is compiled code|needs TCP sockets))/.test(failure))) {
    throw new BuildError([`the application failed to start: ${failure}`, ...output].join("\n"));
  }
  if (uses.length === 0) return output.forEach(say);

  const reasons = new Map(uses.toReversed().map(({ what, where }) => [what, where ? `${what} (${where})` : what]));
  say(`the top level uses ${[...reasons.values()].toReversed().slice(0, 5).join(", ")}, so it runs when a sandbox starts, and not during the build`);
  if (reasons.has("randomness")) say("each sandbox gets its own random values; a key that signs sessions or tokens must come from a variable");
  for (const preload of [packageLoaders(bundle, uses.map(({ module }) => module)), []]) {
    const report = run(preload);
    if (!report.failure && report.uses.length === 0) return;
  }
  throw new BuildError("the adapter's runtime failed to start");
}
