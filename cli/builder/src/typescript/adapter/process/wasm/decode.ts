// Reads and validates a module, except for the bodies of its functions: https://webassembly.github.io/spec/core/binary/modules.html.

import { invalid, unsupported } from "./errors.ts";
import { PAGES_MAX } from "./memory.ts";
import { f32FromBits, f64FromBits } from "./numbers.ts";
import { GARBAGE_COLLECTION, Reader, type ValueType } from "./reader.ts";

/** Each string has a `ValueType` for each value. Equal types have equal signatures. */
export type FunctionType = { params: string; results: string; signature: string };
export type Limits = { minimum: number; maximum?: number };
export type TableType = Limits & { type: ValueType };
export type GlobalType = { type: ValueType; isMutable: boolean };
export type Kind = (typeof KINDS)[number];
/** Evaluates a constant expression. */
export type Constant = (instance: { funcs: unknown[]; globals: { value: unknown }[] }) => unknown;
/** An active segment is copied to this table or memory when the module is instantiated. */
export type Placement = { index: number; offset: Constant };

/** The lists of functions, tables, memories and globals begin with the imported ones. */
export class Definition {
  types: FunctionType[] = [];
  imports: { module: string; name: string; kind: Kind; index: number }[] = [];
  exports: { name: string; kind: Kind; index: number }[] = [];
  function: FunctionType[] = [];
  table: TableType[] = [];
  memory: Limits[] = [];
  global: (GlobalType & { initial?: Constant })[] = [];
  start?: number;
  /** A declarative segment has no items. */
  elements: { type: ValueType; items: Constant[]; placement?: Placement }[] = [];
  data: { bytes: Uint8Array; placement?: Placement }[] = [];
  dataCount?: number;
  /** Of the last functions. */
  bodies: Uint8Array[] = [];
  customs: { name: string; bytes: Uint8Array }[] = [];
  /** The functions that `ref.func` may name. */
  referenced = new Set<number>();
}

const PREAMBLE = "0,97,115,109,1,0,0,0";
const KINDS = ["function", "table", "memory", "global"] as const;
const TAG_KIND = 4;
/** The limit of the JavaScript interface, for parameters and for results. */
const VALUES_MAX = 1000;
const END = 0x0b;

type Arithmetic = (a: bigint, b: bigint) => bigint;
const [add, subtract, multiply]: Arithmetic[] = [(a, b) => a + b, (a, b) => a - b, (a, b) => a * b];
const CONSTANT_ARITHMETIC: Record<number, [ValueType, Arithmetic] | undefined> = { 0x6a: ["i", add], 0x6b: ["i", subtract], 0x6c: ["i", multiply], 0x7c: ["l", add], 0x7d: ["l", subtract], 0x7e: ["l", multiply] };

function functionType(reader: Reader): FunctionType {
  const form = reader.byte();
  if ([0x4e, 0x4f, 0x50, 0x5e, 0x5f].includes(form)) unsupported(GARBAGE_COLLECTION);
  if (form !== 0x60) invalid(`invalid form of a type: ${form}`);
  const [params, results] = [0, 1].map(() => reader.list(() => reader.valueType()).join(""));
  if (Math.max(params.length, results.length) > VALUES_MAX) invalid("too many parameters or results");
  return { params, results, signature: `${params}:${results}` };
}

function limits(reader: Reader, max: number): Limits {
  const flags = reader.byte();
  if (flags > 7) invalid("invalid limits");
  if (flags > 1) unsupported(flags & 2 ? "shared memory" : "64-bit addresses");
  const [minimum, maximum] = [reader.u32(), flags ? reader.u32() : undefined];
  if (minimum > (maximum ?? max) || (maximum ?? 0) > max) invalid("limits out of range");
  return { minimum, maximum };
}

function globalType(reader: Reader): GlobalType {
  const [type, flag] = [reader.valueType(), reader.byte()];
  return flag < 2 ? { type, isMutable: flag === 1 } : invalid("invalid mutability");
}

function kindOf(reader: Reader): Kind {
  const byte = reader.byte();
  return KINDS[byte] ?? (byte === TAG_KIND ? unsupported("exception handling") : invalid(`invalid kind of import or export: ${byte}`));
}

/** Reads the type of a function, table, memory or global, and returns its index. */
function declare(reader: Reader, module: Definition, kind: Kind): number {
  if (kind === "function") module.function.push(reader.among(module.types, "type"));
  else if (kind === "table") module.table.push({ type: reader.referenceType(), ...limits(reader, 2 ** 32 - 1) });
  else if (kind === "global") module.global.push(globalType(reader));
  else if (module.memory.push(limits(reader, PAGES_MAX)) > 1) unsupported("multiple memories");
  return module[kind].length - 1;
}

function reference(reader: Reader, module: Definition): Constant {
  const index = reader.index(module.function, "function");
  module.referenced.add(index);
  return ({ funcs }) => funcs[index];
}

function operand(reader: Reader, module: Definition, opcode: number): [ValueType, Constant] {
  const fixed = (type: ValueType, value: unknown): [ValueType, Constant] => [type, () => value];
  switch (opcode) {
    case 0x41: return fixed("i", reader.i32());
    case 0x42: return fixed("l", reader.i64());
    case 0x43: return fixed("f", f32FromBits(reader.view(4).getInt32(0, true)));
    case 0x44: return fixed("d", f64FromBits(reader.view(8).getBigInt64(0, true)));
    case 0xd0: return fixed(reader.referenceType(), null);
    case 0xd2: return ["r", reference(reader, module)];
    case 0x23: {
      const index = reader.index(module.global, "global");
      return module.global[index].isMutable ? invalid("a constant expression reads a mutable global") : [module.global[index].type, ({ globals }) => globals[index].value];
    }
    case 0xfb: return unsupported(GARBAGE_COLLECTION);
    case 0xfd: return unsupported("SIMD");
    default: return invalid(`opcode ${opcode} is not constant`);
  }
}

function constant(reader: Reader, module: Definition, expected: ValueType): Constant {
  const stack: [ValueType, Constant][] = [];
  const pop = (type: ValueType): Constant => (stack.at(-1)?.[0] === type ? stack.pop()![1] : invalid("type mismatch in a constant expression"));
  for (let opcode = reader.byte(); opcode !== END; opcode = reader.byte()) {
    const arithmetic = CONSTANT_ARITHMETIC[opcode];
    if (arithmetic) {
      const [type, combine] = arithmetic;
      const [second, first] = [pop(type), pop(type)];
      const exact = (instance: Parameters<Constant>[0]): bigint => combine(BigInt(first(instance) as number), BigInt(second(instance) as number));
      stack.push([type, (instance) => (type === "i" ? Number(BigInt.asIntN(32, exact(instance))) : BigInt.asIntN(64, exact(instance)))]);
    } else stack.push(operand(reader, module, opcode));
  }
  return stack.length === 1 ? pop(expected) : invalid("a constant expression must have one value");
}

function placementOf(reader: Reader, module: Definition, kind: "table" | "memory", hasIndex: boolean): Placement {
  const index = hasIndex ? reader.u32() : 0;
  return index < module[kind].length ? { index, offset: constant(reader, module, "i") } : invalid(`unknown ${kind} ${index}`);
}

function elementSegment(reader: Reader, module: Definition): Definition["elements"][number] {
  const flags = reader.u32();
  if (flags > 7) invalid("invalid kind of element segment");
  const [mode, hasExpressions] = [flags & 3, flags > 3];
  const placement = mode & 1 ? undefined : placementOf(reader, module, "table", mode === 2);
  if (mode !== 0 && !hasExpressions && reader.byte() !== 0) invalid("invalid kind of element");
  const type = mode !== 0 && hasExpressions ? reader.referenceType() : "r";
  if (placement && module.table[placement.index].type !== type) invalid("type mismatch of an element segment");
  const items = reader.list(() => (hasExpressions ? constant(reader, module, type) : reference(reader, module)));
  return { type, items: mode === 3 ? [] : items, placement };
}

function dataSegment(reader: Reader, module: Definition): Definition["data"][number] {
  const flags = reader.u32();
  if (flags > 2) invalid("invalid kind of data segment");
  return { placement: flags === 1 ? undefined : placementOf(reader, module, "memory", flags === 2), bytes: reader.slice() };
}

function readImport(reader: Reader, module: Definition): Definition["imports"][number] {
  const [from, name, kind] = [reader.name(), reader.name(), kindOf(reader)];
  return { module: from, name, kind, index: declare(reader, module, kind) };
}

function readExport(reader: Reader, module: Definition): Definition["exports"][number] {
  const [name, kind] = [reader.name(), kindOf(reader)];
  const index = reader.index(module[kind], kind);
  if (kind === "function") module.referenced.add(index);
  return { name, kind, index };
}

function readGlobal(reader: Reader, module: Definition): void {
  const type = globalType(reader);
  module.global.push({ ...type, initial: constant(reader, module, type.type) });
}

/** With their numbers, in their order in a module. */
const SECTIONS: [number, (reader: Reader, module: Definition) => unknown][] = [
  [1, (reader, module) => (module.types = reader.list(() => functionType(reader)))],
  [2, (reader, module) => (module.imports = reader.list(() => readImport(reader, module)))],
  [3, (reader, module) => reader.list(() => declare(reader, module, "function"))],
  [4, (reader, module) => reader.list(() => declare(reader, module, "table"))],
  [5, (reader, module) => reader.list(() => declare(reader, module, "memory"))],
  [13, () => unsupported("exception handling")],
  [6, (reader, module) => reader.list(() => readGlobal(reader, module))],
  [7, (reader, module) => (module.exports = reader.list(() => readExport(reader, module)))],
  [8, (reader, module) => (module.start = reader.index(module.function, "function"))],
  [9, (reader, module) => (module.elements = reader.list(() => elementSegment(reader, module)))],
  [12, (reader, module) => (module.dataCount = reader.u32())],
  [10, (reader, module) => (module.bodies = reader.list(() => reader.slice()))],
  [11, (reader, module) => (module.data = reader.list(() => dataSegment(reader, module)))],
];

/** The result refers to the bytes, which must not change. */
export function decode(bytes: Uint8Array): Definition {
  const [reader, module] = [new Reader(bytes), new Definition()];
  if (bytes.subarray(0, (reader.offset = 8)).join() !== PREAMBLE) invalid("expected the magic word and version 1");
  for (let previous = -1; !reader.isAtEnd; ) {
    const [id, section] = [reader.byte(), new Reader(reader.slice())];
    if (id === 0) {
      module.customs.push({ name: section.name(), bytes: section.bytes.subarray(section.offset) });
      continue;
    }
    const position = SECTIONS.findIndex(([number]) => number === id);
    if (position <= previous) invalid(`unexpected section ${id}`);
    SECTIONS[(previous = position)][1](section, module);
    if (!section.isAtEnd) invalid(`section ${id} is longer than its content`);
  }
  const imported = module.imports.filter(({ kind }) => kind === "function").length;
  if (imported + module.bodies.length !== module.function.length) invalid("the numbers of functions and bodies differ");
  if ((module.dataCount ?? module.data.length) !== module.data.length) invalid("the number of data segments differs from their count");
  if (module.start !== undefined && module.function[module.start].signature !== ":") invalid("the start function has parameters or results");
  if (new Set(module.exports.map(({ name }) => name)).size < module.exports.length) invalid("duplicate name of an export");
  return module;
}
