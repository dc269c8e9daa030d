// Compiles files and resolves their imports. Both results are cached, so that an edit costs only the work for its file.

import { existsSync, lstatSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { dirname, extname, join, relative, resolve } from "node:path";
import { digest, manifestIn, readIfPresent } from "../install.mjs";
import { builtinSource, isPlainHonoServer, PROCESS_PACKAGES, whyUnsupported } from "../modules.mjs";
import { BuildError } from "../report.mjs";
import { INTERFACE, isOwn, startResolver } from "../sources.mjs";
import { compile } from "./compile.mjs";
import { metadataCompiler } from "./decorators.mjs";
import { passwordModule } from "./passwords.mjs";

/** @typedef {import("./compile.mjs").Import & { target: string }} Edge See `Target` in process/positions.ts. */
/** @typedef {Omit<import("./compile.mjs").Compiled, "code" | "lines" | "imports"> & { imports: Edge[], stamp: string, digest: string, bytes: number, isDeclaredModule: boolean, error?: string }} Unit */

const CACHE = ".euston/typescript-modules";
const INDEX = join(CACHE, "index.json");
/** As in Node.js. A handler also takes the builds for web workers. */
const CONDITIONS = ["euston", "node", "module-sync"];
/** Bounds the syntax trees in memory. */
const FILES_AT_ONCE = 16;

/** @param {string} target */
export function isFile(target) {
  return !/^(!|[a-z][\w-]*:)/.test(target);
}

/** @param {string} path */
function stampOf(path) {
  const status = statSync(path, { throwIfNoEntry: false });
  return `${status?.size} ${status?.ctimeMs}`;
}

/** @param {string} directory An absolute path. @returns {boolean} */
function hasTypeModule(directory) {
  if (existsSync(join(directory, "package.json"))) return manifestIn(directory)?.type === "module";
  return dirname(directory) !== directory && hasTypeModule(dirname(directory));
}

export class Graph {
  /** The files that this build has reached, by their paths relative to the project. @type {Map<string, Unit>} */
  units = new Map();
  /** @type {{ settings: string, layout: string, units: Record<string, Unit | undefined>, targets: Record<string, string | undefined> }} */
  #cache;
  #load;
  /** @type {Promise<import("./compile.mjs").Tools> | undefined} */
  #tools;
  /** @type {Promise<{ context: import("esbuild").BuildContext, build: import("esbuild").PluginBuild }> | undefined} */
  #resolver;
  /** @type {Map<string, Promise<import("esbuild").ResolveResult>>} */
  #found = new Map();
  /** @type {ReturnType<typeof metadataCompiler> | undefined} */
  #metadata;
  /** Changes with any TypeScript file of the project. */
  #typesStamp;

  /**
   * @param {(name: string) => Promise<any>} load @param {string} settings A change discards the cache.
   * @param {import("../listing.mjs").Listing} listing A change of its files discards the targets of the project's imports.
   * @param {import("./bundled.mjs").BundledServer} [server]
   */
  constructor(load, settings, listing, server) {
    const { files } = listing;
    this.listing = listing;
    this.server = server;
    const layout = digest(files.join("\0"));
    this.#typesStamp = digest(...files.filter((path) => /\.[cm]?tsx?$/.test(path)).map(stampOf));
    this.#load = load;
    const cache = JSON.parse(readIfPresent(INDEX) || "{}");
    this.#cache = { settings, layout, units: cache.settings === settings ? cache.units : {}, targets: cache.settings === settings && cache.layout === layout ? cache.targets : {} };
    mkdirSync(CACHE, { recursive: true });
  }

  async #loadTools() {
    const [esbuild, oxc, regexpu, codec] = await Promise.all(["esbuild", "oxc-parser", "regexpu-core", "@jridgewell/sourcemap-codec"].map((name) => this.#load(name)));
    return { esbuild, oxc, rewritePattern: regexpu.default, codec, metadata: () => (this.#metadata ??= metadataCompiler(this.#load)) };
  }

  /**
   * Each call of the bundler reads all directories again, so it gets only the names that are new and not plain.
   * @param {string} specifier @param {string} importer @param {import("./syntax.mjs").ImportKind} kind @param {string} key
   */
  #find(specifier, importer, kind, key) {
    const plain = !isOwn(importer) && /^\.\.?\/.*\w$/.test(specifier) ? ["", ".js"].map((suffix) => resolve(dirname(importer), specifier + suffix)) : [];
    const path = plain.find((one) => existsSync(one) && lstatSync(one).isFile());
    if (path) return { path, external: false };
    const found = this.#found.get(key) ?? (this.#resolver ??= this.#load("esbuild").then((esbuild) => startResolver(esbuild, CONDITIONS))).then(({ build }) => build.resolve(specifier, { kind, resolveDir: resolve(dirname(importer)) }));
    this.#found.set(key, found);
    return found;
  }

  /** @param {string} specifier @param {string} importer @param {import("./syntax.mjs").ImportKind} kind @returns {Promise<string>} */
  async resolve(specifier, importer, kind) {
    const builtin = builtinSource(specifier, "process");
    if (builtin) return `node:${builtin.name}`;
    if (INTERFACE.test(specifier)) return specifier;
    if (specifier === "euston" || specifier === "abort-controller" || isPlainHonoServer(specifier, importer)) return `adapter:${specifier}`;
    if (Object.hasOwn(PROCESS_PACKAGES, specifier)) return `adapter:${specifier}`;
    // To read a document, PDF.js needs only the classes that this native package has in JavaScript, such as DOMMatrix.
    if (specifier === "@napi-rs/canvas" && importer.includes("node_modules/pdfjs-dist/")) specifier += "/geometry.js";
    const replacement = passwordModule(specifier, importer);
    if (replacement) return replacement;
    const key = `${kind} ${dirname(importer)} ${specifier}`;
    const known = this.#cache.targets[key];
    if (known && existsSync(known)) return this.#unlessRefused(specifier, known);

    const { path, external } = await this.#find(specifier, importer, kind, key);
    const reason = whyUnsupported(specifier, path, "process", !isOwn(importer));
    if (reason || external || !path.startsWith("/")) return `!${reason ?? `Cannot find module '${specifier}'`}`;
    if (this.server?.isLeftOut(importer, relative(".", path))) return `!Cannot find module '${specifier}'`;
    if (isOwn(importer)) this.#cache.targets[key] = relative(".", path);
    return this.#unlessRefused(specifier, relative(".", path));
  }

  /** @param {string} specifier @param {string} path */
  #unlessRefused(specifier, path) {
    const reason = this.listing.whyRefused(path);
    return reason ? `!Cannot find module '${specifier}': ${reason}` : path;
  }

  /** @param {string} stamp @param {{ usesTypes?: boolean }} [unit] */
  #withTypes(stamp, unit) {
    return unit?.usesTypes ? `${stamp} ${this.#typesStamp}` : stamp;
  }

  /** A file with an error becomes a module that throws it. @param {string} path @param {string} stamp @returns {Promise<Unit>} */
  async #compile(path, stamp) {
    const isDeclaredModule = /^\.m[jt]s$/.test(extname(path)) || (!/^\.c[jt]s$/.test(extname(path)) && hasTypeModule(resolve(dirname(path))));
    /** @type {import("./compile.mjs").Compiled & { error?: string }} */
    const { code, lines, imports, ...rest } = await compile(path, readFileSync(path, "utf8"), isDeclaredModule, await (this.#tools ??= this.#loadTools())).catch((failure) => {
      const error = failure instanceof BuildError ? failure.message : `${path}: ${failure.message}`;
      return { error, code: `(function(){throw new SyntaxError(${JSON.stringify(error)})})`, lines: "", format: "script", isStrict: true, imports: [] };
    });
    const unit = { ...rest, imports: imports.map((one) => ({ ...one, target: "" })), stamp: this.#withTypes(stamp, rest), isDeclaredModule, digest: digest(lines, code), bytes: code.length };
    writeFileSync(join(CACHE, unit.digest), `${lines}\n${code}`);
    return unit;
  }

  /** @param {string} path */
  async #add(path) {
    const [known, stamp] = [this.#cache.units[path], stampOf(path)];
    const unit = known?.stamp === this.#withTypes(stamp, known) ? known : await this.#compile(path, stamp);
    // A package's import of the project's file depends on the listing.
    const isSettled = (/** @type {string} */ target) => (isFile(target) ? !isOwn(target) && (this.units.has(target) || existsSync(target)) : !/^!Cannot find module '.*': /.test(target));
    const isCurrent = (/** @type {string} */ target) => unit === known && !isOwn(path) && isSettled(target);
    await Promise.all(unit.imports.map(async (edge) => isCurrent(edge.target) || (edge.target = await this.resolve(edge.specifier, path, edge.kind))));
    for (const edge of isOwn(path) && !this.listing.optional.has(path) ? unit.imports : []) {
      // If the importer cannot load without an optional file, the Dockerfile generates that.
      if (this.listing.optional.has(edge.target) && (!edge.isEager || edge.isInTry)) edge.target = `!Cannot find module '${edge.specifier}': .dockerignore excludes it`;
    }
    this.units.set(path, unit);
  }

  /** The files that the roots reach, with the roots. @param {string[]} roots @param {(edge: Edge, importer: string) => boolean} [follows] */
  async reach(roots, follows = () => true) {
    const queue = [...new Set(roots.filter((path) => isFile(path) && !this.listing.whyRefused(path)))];
    const reached = new Set(queue);
    while (queue.length > 0) {
      const batch = queue.splice(0, FILES_AT_ONCE);
      await Promise.all(batch.map((path) => this.units.has(path) || this.#add(path)));
      for (const path of batch) {
        for (const edge of this.unit(path).imports) {
          if (!isFile(edge.target) || reached.has(edge.target) || !follows(edge, path)) continue;
          reached.add(edge.target);
          queue.push(edge.target);
        }
      }
    }
    return [...reached];
  }

  /** @param {string} path One that was reached. */
  unit(path) {
    return /** @type {Unit} */ (this.units.get(path));
  }

  /** The table of lines, a line feed and the code. @param {string} path */
  read(path) {
    return readFileSync(join(CACHE, this.unit(path).digest));
  }

  /** The `Description` of process/positions.ts. @param {string} path */
  describe(path) {
    const { format, isDeclaredModule, imports } = this.unit(path);
    const targets = (/** @type {boolean} */ isRequire) => Object.fromEntries(imports.filter(({ kind }) => (kind === "require-call") === isRequire).map((edge) => [edge.specifier, edge.target]));
    return { format, isDeclaredModule, required: targets(true), imported: targets(false) };
  }

  /** Saves the cache. @param {boolean} isComplete Whether to forget the files that were not reached. */
  async close(isComplete) {
    await (await this.#resolver)?.context.dispose();
    const units = { ...(isComplete ? {} : this.#cache.units), ...Object.fromEntries(this.units) };
    writeFileSync(`${INDEX}.partial`, JSON.stringify({ ...this.#cache, units }));
    renameSync(`${INDEX}.partial`, INDEX);
    const kept = new Set(["index.json", ...Object.values(units).map((unit) => unit?.digest)]);
    for (const name of readdirSync(CACHE)) if (!kept.has(name)) rmSync(join(CACHE, name));
  }
}
