// Finds compiled modules: in the snapshot, or in the image's archives. A module's ID is its path relative to the project.

import { existsSync, readFileSync } from "node:fs";
import type { Descriptor } from "wasi:filesystem/types@0.2.12";
import { at } from "../node/fs/mounts.ts";
import type { Member } from "./command.ts";
import { expandLiterals } from "./patterns.ts";
import { type Description, type Factory, libraries, lineTables, NO_IMPORTS, type Patch, type Target } from "./positions.ts";

/** What commands and computed imports can refer to. */
export interface Names {
  packages: Record<string, Target>;
  bins: Record<string, string>;
  scripts: Record<string, string>;
  /** See patterns.ts. */
  classes: Record<string, string>;
  packageVariables: Record<string, string>;
  entryDefaults: Record<string, string>;
  members: Member[];
  /** Whether the project has code that starts a server, for an application with either method. */
  startsServer: { fetch: boolean; listen: boolean };
}

interface Index extends Names {
  /** With the offsets of each in the file `code`. If the image has a module's source file, that has only a patch for it. */
  modules: Record<string, Description & { start: number; end: number; isInFile?: true }>;
}

const SUFFIXES = ["", ".js", ".json", ".ts", ".tsx", ".jsx", "/index.js", "/index.json", "/index.ts"];
const decoder = new TextDecoder();

function readText(file: Descriptor, start: number, end: number): string {
  let text = "";
  while (start < end) {
    const [bytes] = file.read(BigInt(end - start), BigInt(start));
    if (bytes.length === 0) throw new Error("the image's compiled code is incomplete");
    text += decoder.decode(bytes, { stream: (start += bytes.length) < end });
  }
  return text;
}

/** The edits do not fit a file that the container has replaced. */
function applyPatch(source: string, { length, start, edits }: Patch): string {
  let [code, offset] = [start, 0];
  for (const [from, to, text] of source.length === length ? edits : []) [code, offset] = [code + source.slice(offset, from) + text, to];
  return `${code}${source.slice(offset)}\n})`;
}

class Archive {
  readonly #directory: string;
  #index: Index | undefined;
  #code: Descriptor | undefined;

  constructor(directory: string) {
    this.#directory = directory;
  }

  #open(name: string): Descriptor {
    return at(`${this.#directory}/${name}`, "open", (mount, path) => mount.openAt({}, path, {}, { read: true }));
  }

  get index(): Index {
    if (this.#index) return this.#index;
    const file = this.#open("index.json");
    this.#index = JSON.parse(readText(file, 0, Number(file.stat().size))) as Index;
    file[Symbol.dispose]();
    for (const table of Object.values(this.#index)) if (!Array.isArray(table)) Object.setPrototypeOf(table, null);
    return this.#index;
  }

  read(id: string): string {
    const { start, end, isInFile } = this.index.modules[id];
    const text = readText((this.#code ??= this.#open("code")), start, end);
    if (isInFile) return applyPatch(decoder.decode(readFileSync(pathOf(id))), JSON.parse(text) as Patch);
    lineTables.set(id, text.slice(0, text.indexOf("\n")));
    return text.slice(text.indexOf("\n") + 1);
  }
}

const [project, packages] = [new Archive("/compiled"), new Archive("/compiled-packages")];

function isPackage(id: string): boolean {
  return /(^|\/)node_modules\//.test(id);
}

export function names(): Names {
  return project.index;
}

/** The container may have mounted or written it, so it takes precedence over the build's copy. */
function isJsonFile(id: string): boolean {
  if (!id.endsWith(".json") || libraries.has(id)) return false;
  const stored = (isPackage(id) ? packages : project).index.modules[id];
  return stored?.isInFile ?? (!(stored && isPackage(id)) && existsSync(pathOf(id)));
}

export function describe(id: string): Description | undefined {
  return libraries.get(id) ?? (isPackage(id) ? packages : project).index.modules[id] ?? (isJsonFile(id) ? NO_IMPORTS : undefined);
}

/** For code that the build has not compiled. */
export function withProperties(code: string): string {
  return code.includes("\\p{") || code.includes("\\P{") ? expandLiterals(code, names().classes) : code;
}

/** Stack traces show the name. */
export function withName(code: string, name: string): string {
  return `${code}\n//# sourceURL=module:${encodeURI(name)}`;
}

export function evaluateScript(code: string, name: string): unknown {
  // oxlint-disable-next-line no-eval
  return (0, eval)(withName(code, name));
}

/** For a module that has a description. */
export function factoryOf(id: string): Factory {
  if (isJsonFile(id)) return (_exports, _require, module, path) => Object.assign(module as object, { exports: JSON.parse(decoder.decode(readFileSync(path))) as unknown });
  const code = libraries.get(id)?.code ?? (isPackage(id) ? packages : project).read(id);
  return typeof code === "string" ? (evaluateScript(code, id) as Factory) : code;
}

export function pathOf(id: string): string {
  return id.startsWith("/") ? id : `/app/${id}`.replace(/^\/app(\/\.\.)+/, "");
}

/** The module at an absolute, normalised path, which may lack its extension. */
export function findByPath(path: string): string | undefined {
  const paths = [...SUFFIXES.map((suffix) => path + suffix), path.replace(/\.([cm]?)js$/, ".$1ts")];
  if (`${path}/`.startsWith("/app/")) return paths.map((one) => one.replace(/^\/app\//, "")).find(describe);
  // A workspace has modules above the project.
  return paths.find(describe) ?? [...libraries.keys(), ...Object.keys(project.index.modules), ...Object.keys(packages.index.modules)].find((id) => id.startsWith("../") && paths.includes(pathOf(id)));
}

/** A file of a package, in the nearest node_modules that has it. */
export function findInPackages(directory: string, specifier: string): string | undefined {
  return findByPath(`${directory}/node_modules/${specifier}`) ?? (directory ? findInPackages(directory.slice(0, directory.lastIndexOf("/")), specifier) : undefined);
}
