// Tells where [packages] matters to the modules that the program imports.

import { NATIVE_PASSWORDS, PROCESS_PACKAGES } from "../modules.mjs";
import { say } from "../report.mjs";
import { skippedPackages } from "./project.mjs";
import { warnOfDifferences } from "./released.mjs";
import { skippedAdvice } from "./scripts.mjs";

const NAMED_MAX = 5;

/** @param {string[]} modules Their paths. @param {import("../listing.mjs").Listing} listing @param {boolean} followsProject */
export function adviseOn(modules, listing, followsProject) {
  if (followsProject) {
    const needed = skippedPackages().filter((name) => !Object.hasOwn(PROCESS_PACKAGES, name) && !NATIVE_PASSWORDS.test(name));
    const names = needed.filter((name) => modules.some((path) => path.includes(`node_modules/${name}/`)));
    return names.length > 0 ? say(skippedAdvice(names)) : undefined;
  }
  const excluded = modules.filter((path) => listing.whyLeftOut(path)).map((path) => `${path} (${listing.whyLeftOut(path)})`);
  if (excluded.length > 0) warnOfDifferences([`not find ${excluded.slice(0, NAMED_MAX).join(", ")}${excluded.length > NAMED_MAX ? ` and ${excluded.length - NAMED_MAX} more` : ""}`]);
}
