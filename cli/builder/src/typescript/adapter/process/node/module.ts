// `node:module`.

import { instances, isBuiltin, loader, Module } from "../modules.ts";

function createRequire(location: string | URL): unknown {
  const path = String(location).startsWith("file:") ? decodeURIComponent(new URL(location).pathname) : String(location);
  const known = [...instances.values()].findLast(({ commonJs }) => commonJs.filename === path);
  return (known ?? new Module(path.replace(/^\/app\//, "").replace(/(^|\/)$/, "$1index.js"))).commonJs.require;
}

export default {
  builtinModules: Object.keys(loader.builtins).flatMap((id) => (id.startsWith("node:") ? id.slice("node:".length) : [])),
  isBuiltin: (name: string): boolean => isBuiltin(`node:${name.replace(/^node:/, "")}`),
  createRequire,
  globalPaths: [],
  /** Stack traces already have the lines of the source. */
  findSourceMap: (): undefined => undefined,
};
