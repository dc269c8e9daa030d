// The variables in which npm describes a package to its scripts. Without `install = "project"`, a release keeps the variables that it had.

import { join } from "node:path";

/** The scripts from which `euston init` takes the entry. */
const START_SCRIPTS = ["start", "start:prod"];

/** @param {string} name @param {unknown} value @returns {[string, string][]} */
function flatten(name, value) {
  if (value === undefined) return [];
  if (value === null || value === false) return [[name, ""]];
  return typeof value === "object" ? Object.entries(value).flatMap(([key, inner]) => flatten(`${name}_${key}`, inner)) : [[name, String(value)]];
}

/** For every script of a package. @param {import("../packages/workspace.mjs").Package} one @param {boolean} followsProject */
export function packageVariables({ directory, manifest: { name, version, config, engines } }, followsProject) {
  const more = followsProject ? { config, engines, json: join("/app", directory, "package.json") } : {};
  return Object.fromEntries(flatten("npm_package", { name, version, ...more }));
}

/** What the entry would get from its package's start script, if there is one. @param {import("../packages/workspace.mjs").Layout} layout @returns {Record<string, string>} */
export function startVariables({ start, packages }) {
  const one = packages.find(({ directory }) => directory === start);
  const scripts = one?.manifest.scripts ?? {};
  const event = START_SCRIPTS.find((name) => typeof scripts[name] === "string");
  return one && event ? { ...packageVariables(one, true), npm_lifecycle_event: event, npm_lifecycle_script: scripts[event] } : {};
}

/** Those of the names that the sources mention. @param {string[]} names @param {string[]} sources */
export function mentioned(names, sources) {
  const words = new Set(sources.flatMap((source) => source.match(/\bnpm_\w+/g) ?? []));
  return names.filter((name) => words.has(name));
}
