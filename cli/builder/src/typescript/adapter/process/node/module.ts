// `node:module`.

import { dirname, join, resolve } from "node:path";
import { missing, missingMembers } from "../../node/missing.ts";
import { instances, isBuiltin, loader, Module } from "../modules.ts";

const COMPILED = "the build compiles all modules";

function createRequire(location: string | URL): NodeJS.Require {
  const path = String(location).startsWith("file:") ? decodeURIComponent(new URL(location).pathname) : String(location);
  const known = [...instances.values()].findLast(({ commonJs }) => commonJs.filename === path);
  return (known ?? new Module(path.replace(/^\/app\//, "").replace(/(^|\/)$/, "$1index.js"))).commonJs.require as NodeJS.Require;
}

function searchPaths(directory: string): string[] {
  return [...(directory.endsWith("/node_modules") ? [] : [join(directory, "node_modules")]), ...(directory === "/" ? [] : searchPaths(dirname(directory)))];
}

/** Tracers and aliases replace these members, which the loader does not call. */
function defineHook(target: object, name: string, value: unknown): void {
  const set = (hook: unknown): void => ((value = hook), process.emitWarning(`replacing Module's ${name} has no effect: ${COMPILED}`));
  Object.defineProperty(target, name, { get: () => value, set, configurable: true });
}

const members = missing("new Module()", COMPILED);
defineHook(members, "_resolveFilename", (name: string, parent?: { filename?: string }) => createRequire(parent?.filename ?? "/app/").resolve(name));
defineHook(members, "_load", (name: string, parent?: { filename?: string }) => createRequire(parent?.filename ?? "/app/")(name) as unknown);
defineHook(members.prototype as object, "require", missing("Module.prototype.require", COMPILED));

export default Object.assign(members, missingMembers("module", "register", COMPILED), {
  Module: members,
  builtinModules: Object.keys(loader.builtins).flatMap((id) => (id.startsWith("node:") ? id.slice("node:".length) : [])),
  isBuiltin: (name: string): boolean => isBuiltin(`node:${name.replace(/^node:/, "")}`),
  createRequire,
  globalPaths: [],
  /** Stack traces already have the lines of the source. */
  findSourceMap: (): undefined => undefined,
  _nodeModulePaths: (directory: string) => searchPaths(resolve(directory)),
});
