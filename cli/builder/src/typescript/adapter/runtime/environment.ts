// The variables of `process.env`, and what the snapshot assumes about them.

import { getEnvironment } from "wasi:cli/environment@0.2.12";
import { settings } from "./settings.ts";
import { build, noteUse } from "./snapshot.ts";
import { framesOf, isAdapter } from "./stack.ts";

type Variables = Record<string, string | undefined>;

// Without this default, Express sends stack traces to clients.
const DEFAULTS: Variables = { NODE_ENV: "production" };
/** Files that list all variables, and the only names that they keep. Express loads `debug`. */
const FILTERS = [{ file: /(^|\/)node_modules\/debug\/src\/node\.js$/, names: /^debug_/i }];

const variables: Variables = { ...DEFAULTS };
const used = { names: new Set<string>(), patterns: new Set<RegExp>() };

function watch(name: string | symbol): void {
  if (!build.isRunning || typeof name !== "string") return;
  if (settings.variables.includes(name)) noteUse(`the variable ${name}`);
  used.names.add(name);
}

function watchListing(): void {
  if (!build.isRunning) return;
  const caller = framesOf(new Error()).find((frame) => !isAdapter(frame));
  const filter = FILTERS.find(({ file }) => file.test(caller?.file ?? ""));
  // Each pod has variables of its own, so no snapshot could have the right list.
  if (!filter) return noteUse("the list of variables");
  used.patterns.add(filter.names);
  for (const name of settings.variables) if (filter.names.test(name)) watch(name);
}

export const watchedVariables = new Proxy(variables, {
  get: (target, name) => (watch(name), Reflect.get(target, name)),
  has: (target, name) => (watch(name), Reflect.has(target, name)),
  set: (target, name, value) => (watch(name), Reflect.set(target, name, String(value))),
  defineProperty: (target, name, descriptor) => (watch(name), Reflect.defineProperty(target, name, descriptor)),
  deleteProperty: (target, name) => (watch(name), Reflect.deleteProperty(target, name)),
  getOwnPropertyDescriptor: (target, name) => (watch(name), Reflect.getOwnPropertyDescriptor(target, name)),
  ownKeys: (target) => (watchListing(), Reflect.ownKeys(target)),
});

/** The container's variables that the build did not have. */
export function containerVariables(): [string, string][] {
  return getEnvironment().filter(([name, value]) => DEFAULTS[name] !== value);
}

export function wasUsedInBuild(name: string): boolean {
  if (used.names.has(name)) return true;
  for (const pattern of used.patterns) if (pattern.test(name)) return true;
  return false;
}

/** The patterns ignore case. */
export function readsOfBuild(): { names: string[]; patterns: string[] } {
  return { names: [...used.names], patterns: [...used.patterns].map(({ source }) => source) };
}

/** Whether a variable that was used during the build now has another value. */
export function differsFromBuild(): boolean {
  for (const name of used.names) if (!(name in Object.prototype) && variables[name] !== DEFAULTS[name]) return true;
  return used.patterns.size > 0 && Object.keys(variables).some((name) => !(name in DEFAULTS) && wasUsedInBuild(name));
}

/** Undoes the top level's assignments. */
export function resetVariables(): void {
  for (const name of Object.keys(variables)) delete variables[name];
  Object.assign(variables, DEFAULTS);
}

/** Returns all variables. */
export function addVariables(added: [string, string][]): Variables {
  for (const [name, value] of added) variables[name] = value;
  return variables;
}
