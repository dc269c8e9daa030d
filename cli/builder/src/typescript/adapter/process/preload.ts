// Evaluates packages during the build, and discards them in a container that differs from what they have read.

import { checkpoint } from "../runtime/checkpoint.ts";
import { differsFromBuild, readsOfBuild, resetVariables } from "../runtime/environment.ts";
import { absentFiles, build, noteUse } from "../runtime/snapshot.ts";
import { instances, instantiate, isBuiltin, loader, type Module } from "./modules.ts";
import { libraries } from "./positions.ts";
import { settings } from "./settings.ts";
import { settle } from "./tasks.ts";

/** Takes the record of what has run since the last call. */
function takeUse(): string | undefined {
  const use = build.uses[0]?.what ?? (absentFiles.size > 0 ? "a file" : build.output.length > 0 ? "the console" : undefined);
  build.uses.length = build.output.length = 0;
  absentFiles.clear();
  return use;
}

/** The modules to evaluate. A deferred one is replaced by its imports. */
function* candidates(ids: string[], deferred: Set<string>, seen = new Set<string>()): Generator<string> {
  for (const id of ids) {
    const library = libraries.get(id);
    if (!library || seen.has(id)) continue;
    seen.add(id);
    if (deferred.has(id)) yield* candidates(library.eager, deferred, seen);
    else yield id;
  }
}

/** These would show in the snapshot, so only the run that is discarded has them. */
function instrument(): void {
  const readClock = Date.now;
  Date.now = () => (noteUse("the time"), readClock());
  globalThis.Date = new Proxy(Date, {
    apply: (target) => (noteUse("the time"), target()),
    construct: (target, args, subclass) => (args.length === 0 && noteUse("the time"), Reflect.construct(target, args, subclass) as object),
  });
  process.env = new Proxy(process.env, { set: (target, name, value) => (noteUse(`the variable ${String(name)}`), Reflect.set(target, name, value)) });
}

/** `deferred` are the modules that use the container or fail while they are evaluated, and those that import them. `needed` are all that were looked up. */
export function findDeferred(): { deferred: string[]; reasons: string[]; needed: string[]; reads: object } {
  const [deferred, reasons, stack] = [new Set<string>(), new Map<string, string>(), [] as string[]];
  const deferStack = (): void => stack.forEach((id) => deferred.add(id));
  const review = (): void => {
    const use = takeUse();
    if (!use) return;
    const name = /.*node_modules\/((@[^/]+\/)?[^/]+)/.exec(stack.findLast((id) => libraries.has(id)) ?? "")?.[1];
    if (name && !reasons.has(name)) reasons.set(name, `${name} uses ${use}`);
    deferStack();
  };
  loader.aroundEvaluation = ({ id, description }, evaluate) => {
    review();
    stack.push(id);
    if (deferred.has(id) || description.format === "async") deferStack();
    try {
      return evaluate();
    } finally {
      review();
      stack.pop();
    }
  };
  instrument();
  const [needed, find] = [new Set<string>(), libraries.get.bind(libraries)];
  libraries.get = (id) => (needed.add(id), find(id));
  const restore = checkpoint();
  // Without a deferred module, another one may be the first to fill a cache.
  for (let count = -1; count < deferred.size; ) {
    count = deferred.size;
    for (const id of candidates(settings.preload, deferred)) {
      stack.push(id);
      try {
        void instantiate(id).evaluate();
      } catch {
        deferStack();
      }
      settle();
      review();
      stack.pop();
    }
    instances.clear();
    restore();
    resetVariables();
  }
  return { deferred: [...deferred], reasons: [...reasons.values()], needed: [...needed], reads: readsOfBuild() };
}

/** The container calls the result, with whether it runs the entry without arguments or a terminal. */
export function preload(deferred: string[]): (isExpected: boolean) => void {
  const restore = checkpoint();
  for (const id of candidates(settings.preload, new Set(deferred))) {
    const module = instantiate(id);
    void module.evaluate();
    module.namespace();
    settle();
  }
  const use = takeUse();
  if (use) throw new Error(`a package uses ${use}`);

  const preloaded = new Set([...instances.values()].filter(({ id }) => !isBuiltin(id)));
  const used = new Set<Module>();
  const resetUnused = (): void => {
    loader.aroundEvaluation = undefined;
    for (const module of used) for (const child of module.children) used.add(child);
    for (const module of preloaded) if (!used.has(module)) module.reset();
  };
  return (isExpected) => {
    if (!isExpected || differsFromBuild()) return restore(), resetUnused();
    // The project can set a variable before it imports a package, as dotenv does.
    loader.aroundEvaluation = (module, evaluate) => {
      if (preloaded.has(module) && !used.has(module)) {
        if (differsFromBuild()) resetUnused();
        else used.add(module);
      }
      return evaluate();
    };
  };
}
