// Instantiation: https://webassembly.github.io/spec/core/exec/modules.html.

import type { Definition, GlobalType, Limits } from "./decode.ts";
import { LinkError } from "./errors.ts";
import type { Code, Func } from "./functions.ts";
import { LinearMemory } from "./memory.ts";
import { NUMBERS } from "./numbers.ts";
import type { Program } from "./program.ts";
import { ReferenceTable } from "./table.ts";

export type Variable = GlobalType & { value: unknown };

/** What an instance can import and export. */
export interface Externals {
  function: Func[];
  table: ReferenceTable[];
  memory: LinearMemory[];
  global: Variable[];
}

const stubMakers: ((load: () => Code) => Code)[] = [];

/** Calls the code that `load` returns. It names its arguments, because the engine allows few nested calls with `...`. */
function stub(count: number, load: () => Code): Code {
  const names = (): string[] => Array.from({ length: count }, (_, index) => `a${index}`);
  return (stubMakers[count] ??= new Function("load", `return(${names()})=>load()(${names()})`) as (typeof stubMakers)[number])(load);
}

function fits({ size, maximum }: LinearMemory | ReferenceTable, limits: Limits): boolean {
  return size >= limits.minimum && (maximum ?? Infinity) <= (limits.maximum ?? Infinity);
}

function matches(module: Definition, given: Externals, { kind, index }: Definition["imports"][number]): boolean {
  switch (kind) {
    case "function": return given.function[index].type.signature === module.function[index].signature;
    case "table": return given.table[index].type === module.table[index].type && fits(given.table[index], module.table[index]);
    case "memory": return fits(given.memory[index], module.memory[index]);
    case "global": return given.global[index].type === module.global[index].type && given.global[index].isMutable === module.global[index].isMutable;
  }
}

export function linkError({ module, name }: Definition["imports"][number], problem: string): Error {
  return new LinkError(`the import ${JSON.stringify(module)} ${JSON.stringify(name)} ${problem}`);
}

/** Adds the module's own definitions to its imports, and runs its start function. */
export function instantiate(program: Program, externals: Externals): void {
  const module = program.definition;
  const mismatch = module.imports.find((one) => !matches(module, externals, one));
  if (mismatch) throw linkError(mismatch, `does not match the type of the ${mismatch.kind} in the module`);

  const { function: funcs, table: tables, memory: memories, global: globals } = externals;
  const codes = funcs.map(({ code }) => code);
  const data = module.data.map(({ bytes }) => bytes);
  const elements: unknown[][] = [];
  for (const type of module.table.slice(tables.length)) tables.push(new ReferenceTable(type, null));
  for (const limits of module.memory.slice(memories.length)) memories.push(new LinearMemory(limits));
  for (let index = funcs.length; index < module.function.length; index++) {
    const type = module.function[index];
    // Another instance may keep the stub.
    const load = (): Code => (func.code === first ? (func.code = codes[index] = program.factory(index)(NUMBERS, codes, funcs, globals, tables, memories[0], elements, data)) : func.code);
    const first = (codes[index] = stub(type.params.length, load));
    const func: Func = (funcs[index] = { type, index, code: first });
  }
  const constants = { funcs, globals };
  for (const { type, isMutable, initial } of module.global) if (initial) globals.push({ type, isMutable, value: initial(constants) });

  for (const { items } of module.elements) elements.push(items.map((item) => item(constants)));
  for (const [index, { placement }] of module.elements.entries()) {
    if (!placement) continue;
    tables[placement.index].copy(elements[index], placement.offset(constants) as number, 0, elements[index].length);
    elements[index] = [];
  }
  for (const [index, { placement, bytes }] of module.data.entries()) {
    if (!placement) continue;
    memories[placement.index].init(bytes, placement.offset(constants) as number, 0, bytes.length);
    data[index] = bytes.subarray(0, 0);
  }
  if (module.start !== undefined) codes[module.start]();
}
