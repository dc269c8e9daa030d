// The global `WebAssembly`, which the engine lacks: https://webassembly.github.io/spec/js-api. wasm/ translates modules to JavaScript.

import type { Definition, Kind } from "./wasm/decode.ts";
import { CompileError, LinkError, RuntimeError } from "./wasm/errors.ts";
import { type Code, exportOf, funcOf, importOf, toWasm } from "./wasm/functions.ts";
import { type Externals, instantiate, linkError, type Variable } from "./wasm/instance.ts";
import { Global, globals, memories, Memory, Table, tables, Wrappers } from "./wasm/objects.ts";
import { Program } from "./wasm/program.ts";
import { isReference } from "./wasm/reader.ts";

type Imports = Record<string, Record<string, unknown>> | undefined;

const programs = new Wrappers<Program>("Module");
const instances = new Wrappers<object>("Instance");

const isObject = (value: unknown): value is object => Object(value) === value;

function copyOf(source: unknown): Uint8Array {
  if (ArrayBuffer.isView(source)) return new Uint8Array(source.buffer, source.byteOffset, source.byteLength).slice();
  if (source instanceof ArrayBuffer) return new Uint8Array(source).slice();
  throw new TypeError("the module's bytes must be an ArrayBuffer or a view of one");
}

/** A plain value makes an immutable global. */
function constantOf({ type }: Definition["global"][number], value: unknown): Variable | undefined {
  const isValid = type === "r" ? value === null || funcOf(value) : isReference(type) || typeof value === (type === "l" ? "bigint" : "number");
  return isValid ? { type, isMutable: false, value: toWasm(type, value) } : undefined;
}

function externalOf(module: Definition, kind: Kind, index: number, value: unknown): object | undefined {
  switch (kind) {
    case "function": return funcOf(value) ?? (typeof value === "function" ? importOf(value as Code, module.function[index], index) : undefined);
    case "table": return tables.find(value);
    case "memory": return memories.find(value);
    case "global": return globals.find(value) ?? constantOf(module.global[index], value);
  }
}

function readImports({ definition }: Program, imports: Imports): Externals {
  if ((imports !== undefined || definition.imports.length > 0) && !isObject(imports)) throw new TypeError("the imports must be an object");
  const externals: Externals = { function: [], table: [], memory: [], global: [] };
  for (const one of definition.imports) {
    const namespace = imports?.[one.module];
    if (!isObject(namespace)) throw new TypeError(`the imports have no object ${JSON.stringify(one.module)}`);
    const external = externalOf(definition, one.kind, one.index, namespace[one.name]);
    if (!external) throw linkError(one, `is not a ${one.kind}`);
    externals[one.kind].push(external as never);
  }
  return externals;
}

function exportsOf(program: Program, externals: Externals): object {
  instantiate(program, externals);
  const wrap: Record<Kind, (index: number) => object> = {
    function: (index) => exportOf(externals.function[index]),
    table: (index) => tables.wrap(externals.table[index], Table),
    memory: (index) => memories.wrap(externals.memory[index], Memory),
    global: (index) => globals.wrap(externals.global[index], Global),
  };
  const exports = Object.create(null) as Record<string, object>;
  for (const { name, kind, index } of program.definition.exports) exports[name] = wrap[kind](index);
  return Object.freeze(exports);
}

class Module {
  constructor(source: unknown) {
    programs.bind(this, new Program(copyOf(source)));
  }

  static imports(module: unknown): object[] {
    return programs.of(module).definition.imports.map(({ module, name, kind }) => ({ module, name, kind }));
  }

  static exports(module: unknown): object[] {
    return programs.of(module).definition.exports.map(({ name, kind }) => ({ name, kind }));
  }

  static customSections(module: unknown, name: unknown): ArrayBufferLike[] {
    if (name === undefined) throw new TypeError("the name of a section is required");
    return programs.of(module).definition.customs.flatMap((section) => (section.name === `${name}` ? [section.bytes.slice().buffer] : []));
  }
}

class Instance {
  constructor(module: unknown, imports: Imports = undefined) {
    const program = programs.of(module);
    instances.bind(this, exportsOf(program, readImports(program, imports)));
  }

  get exports(): object {
    return instances.of(this);
  }
}

const classes = { Module, Instance, Memory, Table, Global };
for (const [name, kind] of Object.entries(classes)) {
  Object.defineProperty(kind, "name", { value: name });
  Object.defineProperty(kind.prototype, Symbol.toStringTag, { value: `WebAssembly.${name}`, configurable: true });
}

export const WebAssembly = {
  [Symbol.toStringTag]: "WebAssembly",
  ...classes,
  CompileError,
  LinkError,
  RuntimeError,

  validate(source: unknown): boolean {
    try {
      return Boolean(new Program(copyOf(source), true));
    } catch (error) {
      if (error instanceof CompileError) return false;
      throw error;
    }
  },

  compile: async (source: unknown): Promise<Module> => new Module(source),

  /** No code of the module runs before this returns. */
  async instantiate(source: unknown, imports: Imports = undefined): Promise<Instance | { module: Module; instance: Instance }> {
    const program = programs.find(source);
    if (program) return instances.wrap(exportsOf(program, await readImports(program, imports)), Instance) as Instance;
    const module = await new Module(source);
    return { module, instance: new Instance(module, imports) };
  },
};
