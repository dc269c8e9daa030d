// Links and evaluates CommonJS and ES modules. build/process/compile.mjs has the other side.

import { resolve } from "node:path";
import { codedError } from "../node/http-message.ts";
import { missing } from "../node/missing.ts";
import { needHost } from "../runtime/snapshot.ts";
import { describe, factoryOf, findByPath, findInPackages, names, pathOf, withProperties } from "./catalogue.ts";
import { copyExport, createNamespace, defineGetter, defineValue, fillNamespace, type Namespace } from "./namespace.ts";
import { expandPattern } from "./patterns.ts";
import { type Description, NO_IMPORTS, type Target } from "./positions.ts";

type Evaluation = Promise<void> | undefined;

export const instances = new Map<string, Module>();
export const loader = {
  /** The functions that return the exports of built-in modules. */
  builtins: {} as Record<string, () => unknown>,
  mainId: "",
  /** Set by process/preload.ts. */
  aroundEvaluation: undefined as ((module: Module, evaluate: () => Evaluation) => Evaluation) | undefined,
};

/** `require.extensions`, from which packages learn what they can load. The build compiles all modules, so a hook could not take effect. */
const extensions = Object.fromEntries([".js", ".json", ".ts"].map((name) => [name, missing("require.extensions")]));

/** The IDs of the paths that `require.cache` has listed. Fastify reads every entry for each plugin, and `findByPath` is slow. */
const listed = new Map<string, string>();

function idOf(path: string | symbol): string {
  return listed.get(path as string) ?? findByPath(String(path)) ?? "";
}

/** As in Node.js, the list has no ES modules. */
function listPaths(): string[] {
  needHost("the list of modules");
  listed.clear();
  for (const [id, { description, commonJs }] of instances) {
    if (!isBuiltin(id) && !(description.isDeclaredModule && description.format !== "script")) listed.set(commonJs.filename, id);
  }
  return [...listed.keys()];
}

/** `require.cache` */
const cache = new Proxy({}, {
  get: (_, path) => instances.get(idOf(path))?.commonJs,
  ownKeys: listPaths,
  getOwnPropertyDescriptor(_, path) {
    const value = instances.get(idOf(path))?.commonJs;
    return value && { value, writable: true, enumerable: true, configurable: true };
  },
  deleteProperty: (_, path) => (instances.delete(idOf(path)), true),
});

export function isBuiltin(id: string): boolean {
  return Object.hasOwn(loader.builtins, id);
}

export function instantiate(id: string, parent?: Module): Module {
  let module = instances.get(id);
  if (!module) {
    const description = isBuiltin(id) ? NO_IMPORTS : describe(id);
    if (!description) throw codedError("MODULE_NOT_FOUND", `Cannot find module '${id}': it is in devDependencies or above 2 MiB, and no command of euston.toml imports it`);
    instances.set(id, (module = new Module(id, description, parent)));
  }
  module.startLinking();
  parent?.children.add(module);
  return module;
}

export class Module {
  readonly id: string;
  readonly description: Description;
  readonly commonJs: { id: string; filename: string; path: string; paths: string[]; exports: unknown; loaded: boolean; parent: unknown; require: (specifier: string) => unknown };
  readonly children = new Set<Module>();
  /** A CommonJS module has a second one, for importers that honour `__esModule`. */
  readonly #namespaces: Namespace[] = [];
  /** Of an ES module, until it is evaluated. */
  #linked: { body?: Generator | AsyncGenerator; imports: Module[]; stars: Namespace[]; exports: Map<string, (() => void) | undefined> } | undefined;
  #isLinked = false;
  #hasStarted = false;
  #pending: Evaluation;
  #failure: { error: unknown } | undefined;
  #meta: object | undefined;

  constructor(id: string, description = NO_IMPORTS, parent?: Module) {
    this.id = id;
    this.description = description;
    const filename = pathOf(id);
    const require = (specifier: string): unknown => this.#require(specifier);
    Object.defineProperty(require, "main", { get: () => instances.get(loader.mainId)?.commonJs, configurable: true });
    const locate = (specifier: string, options?: { paths?: string[] }): string => {
      const origins = options?.paths?.map((directory) => new Module(resolve(directory, "index.js")));
      return (origins?.find((origin) => origin.#search(specifier)) ?? this).#locate(specifier, "required");
    };
    Object.assign(require, { cache, extensions, resolve: locate });
    const path = filename.slice(0, filename.lastIndexOf("/"));
    this.commonJs = { id: filename, filename, path, paths: [], exports: {}, loaded: false, parent: id === loader.mainId ? null : (parent?.commonJs ?? {}), require };
  }

  #resolve(specifier: string, kind: "required" | "imported"): string {
    const known = this.description[kind];
    const built = Object.hasOwn(known, specifier) ? known[specifier] : undefined;
    const mayExist = built === undefined || (built.startsWith("!") && /^[./]/.test(specifier));
    const target = (mayExist ? this.#search(specifier) : undefined) ?? built ?? `!Cannot find module '${specifier}'`;
    if (target.startsWith("!")) throw codedError(kind === "required" ? "MODULE_NOT_FOUND" : "ERR_MODULE_NOT_FOUND", target.slice(1));
    return target;
  }

  /** Resolves a name that the build has not seen. */
  #search(specifier: string): Target | undefined {
    const path = /^(file:|\/|\.\.?(\/|$))/.test(specifier) && resolve(this.commonJs.path, specifier.startsWith("file:") ? decodeURIComponent(new URL(specifier).pathname) : specifier);
    if (path) return findByPath(path) ?? names().packages[path.replace(/^\/app\/node_modules\//, "")];
    return [specifier, specifier === "sqlite" ? "" : `node:${specifier}`, `adapter:${specifier}`].find(isBuiltin) ?? names().packages[specifier] ?? findInPackages(this.commonJs.path, specifier);
  }

  #locate(specifier: string, kind: "required" | "imported"): string {
    const id = this.#resolve(specifier, kind);
    return isBuiltin(id) ? specifier : `${kind === "imported" ? "file://" : ""}${pathOf(id)}`;
  }

  #require(specifier: string): unknown {
    const module = instantiate(this.#resolve(specifier, "required"), this);
    if (module.evaluate()) throw codedError("ERR_REQUIRE_ASYNC_MODULE", `${module.id} has a top-level await, so it needs import() instead of require()`);
    const { exports } = module.commonJs;
    return module.description.format !== "script" && "module.exports" in Object(exports) ? (exports as Namespace)["module.exports"] : exports;
  }

  #call(): unknown {
    const module = this.commonJs;
    if (isBuiltin(this.id)) return (module.exports = loader.builtins[this.id]());
    // TypeScript that is meant to become CommonJS has both kinds of syntax.
    const visible = this.description.isDeclaredModule && this.description.format !== "script" ? undefined : module;
    return factoryOf(this.id).call(module.exports, visible?.exports, module.require, visible, module.filename, module.path, this);
  }

  namespace(honoursMarker = false): Namespace {
    const index = Number(honoursMarker && this.description.format === "script");
    if (!this.#namespaces[index]) {
      this.#namespaces[index] = createNamespace();
      if (this.commonJs.loaded) fillNamespace(this.#namespaces[index], this.commonJs.exports, honoursMarker);
    }
    return this.#namespaces[index];
  }

  /** Makes the module run again when it is next imported. Its importers keep their links. */
  reset(): void {
    this.#isLinked = this.#hasStarted = this.commonJs.loaded = false;
    this.commonJs.exports = {};
  }

  startLinking(): void {
    if (this.#isLinked || this.description.format === "script") return;
    this.#isLinked = true;
    this.#linked = { imports: [], stars: [], exports: new Map() };
    this.commonJs.exports = this.namespace();
    try {
      this.#linked.body = (this.#call() as () => Generator | AsyncGenerator)();
      const step = this.#linked.body.next();
      if (step instanceof Promise) step.catch(() => {});
    } catch (error) {
      this.#failure = { error };
    }
    if (this.#failure) throw this.#failure.error;
  }

  #copyStar(source: Namespace): void {
    for (const name in source) if (name !== "default" && !this.#linked?.exports.has(name)) copyExport(this.#namespaces[0], name, source, name);
  }

  /** Returns a promise while the module, or one that it imports, waits at its top level. */
  evaluate(): Evaluation {
    return loader.aroundEvaluation ? loader.aroundEvaluation(this, () => this.#evaluate()) : this.#evaluate();
  }

  #evaluate(): Evaluation {
    if (this.#failure) throw this.#failure.error;
    if (this.#hasStarted) return this.#pending;
    this.#hasStarted = true;
    try {
      this.startLinking();
      const linked = this.#linked;
      if (!linked) return this.#call(), this.#complete();
      const waits: Promise<void>[] = [];
      for (const module of linked.imports) {
        const wait = module.evaluate();
        if (wait) waits.push(wait);
      }
      for (const source of linked.stars) this.#copyStar(source);
      if (waits.length === 0 && this.description.format !== "async") return linked.body?.next(), this.#complete();
      const run = async (): Promise<unknown> => linked.body?.next();
      return (this.#pending = (waits.length > 0 ? Promise.all(waits).then(run) : run()).then(() => this.#complete()));
    } catch (error) {
      this.#failure = { error };
      if (!this.#linked) instances.delete(this.id);
      throw error;
    }
  }

  #complete(): undefined {
    const { exports } = this.commonJs;
    this.#linked?.exports.forEach((finish) => finish?.());
    if (!this.#linked || exports !== this.#namespaces[0]) this.#namespaces.forEach((namespace, index) => fillNamespace(namespace, exports, index === 1));
    this.commonJs.loaded = true;
    this.#linked = this.#pending = undefined;
  }

  // Compiled code calls the following members.

  export(name: string, get: () => unknown, isAssigned: boolean): void {
    defineGetter(this.#namespaces[0], name, get);
    this.#linked?.exports.set(name, isAssigned ? undefined : () => defineValue(this.#namespaces[0], name, get()));
  }

  forward(name: string, source: Namespace, member: string): void {
    defineGetter(this.#namespaces[0], name, () => source[member]);
    this.#linked?.exports.set(name, () => copyExport(this.#namespaces[0], name, source, member));
  }

  link(specifier: string, exportsAll: boolean): Namespace {
    try {
      const module = instantiate(this.#resolve(specifier, "imported"), this);
      const namespace = module.namespace(!this.description.isDeclaredModule);
      this.#linked?.imports.push(module);
      if (exportsAll && this.#linked?.stars.push(namespace)) this.#copyStar(namespace);
      return namespace;
    } catch (error) {
      // An asynchronous generator would report it too late.
      this.#failure = { error };
      throw error;
    }
  }

  async import(specifier: unknown): Promise<Namespace> {
    await Promise.resolve();
    const module = instantiate(this.#resolve(String(specifier), "imported"), this);
    await module.evaluate();
    return module.namespace(!this.description.isDeclaredModule);
  }

  /** The arguments for `RegExp`. */
  pattern(source: unknown, flags: unknown): unknown[] {
    const needsTables = typeof source === "string" && (source.includes("\\p{") || source.includes("\\P{")) && /[uv]/.test(String(flags ?? ""));
    return [needsTables ? expandPattern(source, names().classes, String(flags).includes("v")) : source, flags];
  }

  /** The argument for `eval`. */
  code(given: unknown): unknown {
    return typeof given === "string" ? withProperties(given) : given;
  }

  get meta(): object {
    const { filename, path } = this.commonJs;
    const locate = (specifier: string): string => this.#locate(specifier, "imported");
    return (this.#meta ??= { url: `file://${encodeURI(filename)}`, filename, dirname: path, main: this.id === loader.mainId, env: process.env, resolve: locate });
  }
}
