// Validates the body of a function, and translates it to JavaScript in the same pass. The text contains only numbers from the module.

import type { Definition, FunctionType } from "./decode.ts";
import { ANY, Emitter, type Frame, isSimple } from "./emitter.ts";
import { invalid, unsupported } from "./errors.ts";
import { type View, VIEWS } from "./memory.ts";
import { f32FromBits, f64FromBits } from "./numbers.ts";
import { type Operator, OPERATORS, PREFIXED } from "./operators.ts";
import { GARBAGE_COLLECTION, isReference, Reader, type ValueType } from "./reader.ts";

/** The variables of a translation: `NUMBERS`, and an instance's code, funcs, globals, tables, memory, element segments and data segments. */
export const SCOPE = ["R", "F", "U", "G", "T", "M", "E", "A"];

/** `$` stands for the value. */
type Access = [type: ValueType, view: View, conversion?: string];

const [FIRST_LOAD, FIRST_STORE, LAST_STORE] = [0x28, 0x36, 0x3e];
const [LONG, LOW] = ["R.long($)", "R.low($)"];
const ACCESSES: Access[] = [
  ["i", "I"], ["l", "Q"], ["f", "P"], ["d", "D"], ["i", "C"], ["i", "B"], ["i", "S"], ["i", "H"],
  ["l", "C", LONG], ["l", "B", LONG], ["l", "S", LONG], ["l", "H", LONG], ["l", "I", LONG], ["l", "I", "R.long($>>>0)"],
  ["i", "I"], ["l", "Q"], ["f", "P"], ["d", "D"], ["i", "B"], ["i", "H"], ["l", "B", LOW], ["l", "H", LOW], ["l", "I", LOW],
];
const ZEROS: Record<string, string> = { i: "0", l: "0n", f: "0", d: "0", r: "null", x: "null" };
/** The limit of the JavaScript interface. */
const LOCALS_MAX = 50_000;
const NO_VALUES: FunctionType = { params: "", results: "", signature: ":" };
const PROPOSALS = Object.entries({
  "exception handling": [0x06, 0x07, 0x08, 0x09, 0x0a, 0x18, 0x19, 0x1f],
  "tail calls": [0x12, 0x13],
  [GARBAGE_COLLECTION]: [0x14, 0x15, 0xd3, 0xd4, 0xd5, 0xd6, 0xfb],
  SIMD: [0xfd],
  atomics: [0xfe],
});

const labelTypes = ({ kind, type }: Frame): string => (kind === "loop" ? type.params : type.results);
const floatText = (value: unknown, boxed: string): string => (typeof value !== "number" ? `(${boxed})` : Object.is(value, -0) ? "-0" : String(value));

/** The types of the locals that a body declares. */
export function readLocals(reader: Reader): string {
  let types = "";
  for (let groups = reader.u32(); groups > 0; groups--) {
    const count = reader.u32();
    types += types.length + count <= LOCALS_MAX ? reader.valueType().repeat(count) : invalid("too many locals");
  }
  return types;
}

class Translator extends Emitter {
  readonly module: Definition;
  readonly reader: Reader;
  readonly locals: string;
  readonly views: Partial<Record<View, true>> = {};

  constructor(module: Definition, type: FunctionType, body: Uint8Array) {
    super(type);
    this.module = module;
    this.reader = new Reader(body);
    this.locals = type.params + readLocals(this.reader);
  }

  blockType(): FunctionType {
    const { reader } = this;
    const byte = reader.bytes[reader.offset];
    if (byte === 0x40) return reader.offset++, NO_VALUES;
    if (byte > 0x40 && byte < 0x80) return { ...NO_VALUES, results: reader.valueType() };
    return this.module.types[reader.i32()] ?? invalid("unknown type of a block");
  }

  target(): Frame {
    return this.frames[this.frames.length - 1 - this.reader.u32()] ?? invalid("unknown label");
  }

  branchIf(): void {
    const target = this.target();
    const types = labelTypes(target);
    const condition = this.popCondition();
    this.settle();
    const codes = this.popAll(types);
    this.text += `if(${condition}){${this.jump(target, codes)}}`;
    for (let index = 0; index < types.length; index++) this.push(types[index], codes[index]);
  }

  branchTable(): void {
    const cases = new Map<Frame, string>();
    for (const [index, target] of this.reader.list(() => this.target()).entries()) cases.set(target, `${cases.get(target) ?? ""}case ${index}:`);
    const fallback = this.target();
    cases.set(fallback, "default:");
    let text = `switch(${this.pop("i")}){`;
    this.settle();
    const { height } = this;
    for (const [target, labels] of cases) {
      if (labelTypes(target).length !== labelTypes(fallback).length) invalid("the labels of br_table have different numbers of values");
      text += labels + this.jump(target, this.popAll(labelTypes(target)));
      this.height = height;
    }
    this.leave(`${text}}`);
  }

  callIndirect(): void {
    const { params, results, signature } = this.reader.among(this.module.types, "type");
    const table = this.table("r");
    // The arguments precede the lookup, which may trap.
    this.settle();
    const index = this.pop("i");
    this.produce(results, `${table}.callee(${index},"${signature}")(${this.popAll(params)})`);
  }

  select(declared: string): void {
    const condition = this.popCondition();
    // Both operands are evaluated.
    this.settle();
    const [second, secondType] = [this.pop(declared), this.popped];
    const first = this.pop(declared === ANY ? secondType : declared);
    const type = declared !== ANY ? declared : secondType !== ANY ? secondType : this.popped;
    if (declared === ANY && isReference(type)) invalid("a select of references needs a type");
    this.push(type, `(${condition}?${first}:${second})`);
  }

  /** Reads a table's index. */
  table(expected?: string): string {
    const index = this.reader.index(this.module.table, "table");
    return this.module.table[index].type === (expected ?? this.module.table[index].type) ? `T[${index}]` : invalid(`table ${index} has another type`);
  }

  /** A method of a table. In `params` and `results`, `$` stands for the type of its elements. */
  tableCall(method: string, params: string, results: string): void {
    const index = this.reader.index(this.module.table, "table");
    const { type } = this.module.table[index];
    this.produce(results.replace("$", type), `T[${index}].${method}(${this.popAll(params.replace("$", type))})`);
  }

  /** Reads a memory's index. */
  memory(): string {
    return this.reader.among(this.module.memory, "memory") && "M";
  }

  dataSegment(): string {
    return `A[${this.reader.index({ length: this.module.dataCount ?? 0 }, "data segment")}]`;
  }

  /** A typed array has no element at a fractional index, so an unaligned address takes the slow path, as one out of bounds does. */
  access(opcode: number): void {
    const access = ACCESSES[opcode - FIRST_LOAD];
    const type = access[0];
    const view = access[1];
    const size = VIEWS[view].BYTES_PER_ELEMENT;
    const alignment = this.reader.u32();
    const offset = this.reader.u32();
    if (alignment > 3 || 1 << alignment > size) return alignment >> 6 === 1 ? unsupported("multiple memories") : invalid("an alignment is larger than its access");
    if (this.module.memory.length === 0) invalid("unknown memory 0");
    let value = opcode >= FIRST_STORE ? this.pop(type) : "";
    let index = offset === 0 ? this.pop("i") : `((${this.pop("i")}>>>0)+${offset})`;
    if (size > 1) index += `/${size}`;
    const isAligned = 1 << alignment === size;
    const isFloat = type === "f" || type === "d";
    if (isAligned) this.views[view] = true;

    if (opcode < FIRST_STORE) {
      let code;
      if (!isAligned) code = `(M.load("${view}",${index}))`;
      // The comparison fails for `undefined` and NaN.
      else if (isFloat) code = `((v=${view}[t=${index}])>=-1/0?v:M.load("${view}",t))`;
      else code = `(${view}[t=${index}]??M.load("${view}",t))`;
      return this.push(type, access[2] ? `(${access[2].replace("$", code)})` : code);
    }
    if (access[2]) value = `(${access[2].replace("$", value)})`;
    if (!isAligned) return this.statement(`M.store("${view}",${index},${value});`);
    const operands = isSimple(value) ? `(a=${index})` : `a=${index};v=${value};a `;
    if (!isSimple(value)) value = "v";
    this.statement(`${operands}in ${view}${isFloat ? `&&${value}>=-1/0` : ""}?${view}[a]=${value}:M.store("${view}",a,${value});`);
  }

  operate({ operand, result, parts }: Operator): void {
    const last = this.pop(operand);
    this.push(result, parts.length === 2 ? parts[0] + last + parts[1] : parts[0] + this.pop(operand) + parts[1] + last + parts[2]);
  }

  /** The instructions after the prefix 0xfc. */
  prefixed(opcode: number): void {
    const { reader, module } = this;
    switch (opcode) {
      case 8: {
        const segment = this.dataSegment();
        return this.produce("", `${this.memory()}.init(${segment},${this.popAll("iii")})`);
      }
      case 9: {
        const segment = this.dataSegment();
        return this.statement(`${segment}=${segment}.subarray(0,0);`);
      }
      case 10: return this.produce("", `${this.memory() && this.memory()}.copy(${this.popAll("iii")})`);
      case 11: return this.produce("", `${this.memory()}.fill(${this.popAll("iii")})`);
      case 12: {
        const index = reader.index(module.elements, "element segment");
        return this.produce("", `${this.table(module.elements[index].type)}.copy(E[${index}],${this.popAll("iii")})`);
      }
      case 13: return this.statement(`E[${reader.index(module.elements, "element segment")}]=[];`);
      case 14: {
        const index = reader.index(module.table, "table");
        return this.produce("", `T[${index}].copy(${this.table(module.table[index].type)}.elements,${this.popAll("iii")})`);
      }
      case 15: return this.tableCall("grow", "$i", "i");
      case 16: return this.push("i", `(${this.table()}.size)`);
      case 17: return this.tableCall("fill", "i$i", "");
      default: return this.operate(OPERATORS[PREFIXED + opcode] ?? invalid(`invalid opcode 0xfc ${opcode}`));
    }
  }

  /** The instructions that `run` leaves. */
  other(opcode: number): void {
    const { reader, module } = this;
    switch (opcode) {
      case 0x00: return this.leave('R.trap("unreachable");');
      case 0x01: return;
      case 0x02: return this.open("block", this.blockType());
      case 0x03: return this.open("loop", this.blockType());
      case 0x04: return this.open("if", this.blockType(), this.popCondition());
      case 0x05: return this.otherwise();
      case 0x0c:
      case 0x0f: {
        const target = opcode === 0x0c ? this.target() : this.frames[0];
        return this.leave(this.jump(target, this.popAll(labelTypes(target))));
      }
      case 0x0d: return this.branchIf();
      case 0x0e: return this.branchTable();
      case 0x10: {
        const index = reader.index(module.function, "function");
        const { params, results } = module.function[index];
        return this.produce(results, `F[${index}](${this.popAll(params)})`);
      }
      case 0x11: return this.callIndirect();
      case 0x1a: {
        const code = this.pop(ANY);
        return isSimple(code) ? undefined : this.statement(`${code};`);
      }
      case 0x1b: return this.select(ANY);
      case 0x1c: return this.select(reader.u32() === 1 ? reader.valueType() : invalid("select has one result"));
      case 0x23:
      case 0x24: {
        const index = reader.index(module.global, "global");
        const { type, isMutable } = module.global[index];
        if (opcode === 0x23) return this.push(type, `(G[${index}].value)`);
        return isMutable ? this.statement(`G[${index}].value=${this.pop(type)};`) : invalid(`global ${index} is immutable`);
      }
      case 0x25: return this.tableCall("get", "i", "$");
      case 0x26: return this.tableCall("set", "i$", "");
      case 0x3f: return this.push("i", `(${this.memory()}.size)`);
      case 0x40: return this.produce("i", `${this.memory()}.grow(${this.pop("i")})`);
      case 0x42: return this.push("l", `${reader.i64()}n`);
      case 0x43: {
        const bits = reader.view(4).getInt32(0, true);
        return this.push("f", floatText(f32FromBits(bits), `R.f32FromBits(${bits})`));
      }
      case 0x44: {
        const bits = reader.view(8).getBigInt64(0, true);
        return this.push("d", floatText(f64FromBits(bits), `R.f64FromBits(${bits}n)`));
      }
      case 0xd0: return this.push(reader.referenceType(), "null");
      case 0xd1: {
        const code = this.pop(ANY);
        return this.popped === ANY || isReference(this.popped) ? this.push("i", `(${code}===null?1:0)`) : invalid("ref.is_null needs a reference");
      }
      case 0xd2: {
        const index = reader.u32();
        return module.referenced.has(index) ? this.push("r", `U[${index}]`) : invalid(`undeclared reference to function ${index}`);
      }
      case 0xfc: return this.prefixed(reader.u32());
      default: {
        const proposal = PROPOSALS.find(([, opcodes]) => opcodes.includes(opcode));
        return proposal ? unsupported(proposal[0]) : invalid(opcode === undefined ? "unexpected end" : `invalid opcode ${opcode}`);
      }
    }
  }

  /** Has the most frequent instructions. */
  run(): void {
    const { reader, locals } = this;
    const { bytes } = reader;
    for (;;) {
      const opcode = bytes[reader.offset++];
      if (opcode >= 0x20 && opcode <= 0x22) {
        const index = reader.u32();
        const type = locals[index] ?? invalid(`unknown local ${index}`);
        const name = "l" + index;
        if (opcode !== 0x20) this.statement(name + "=" + this.pop(type) + ";", name);
        if (opcode !== 0x21) this.push(type, name);
      } else if (opcode === 0x41) this.push("i", "" + reader.i32());
      else if (opcode >= FIRST_LOAD && opcode <= LAST_STORE) this.access(opcode);
      else if (OPERATORS[opcode]) this.operate(OPERATORS[opcode]);
      else if (opcode !== 0x0b) this.other(opcode);
      else if (this.close()) return reader.isAtEnd ? undefined : invalid("instructions follow the end of a function");
    }
  }
}

/** The body of a function of `SCOPE` that returns the code. */
export function translate(module: Definition, index: number): string {
  const type = module.function[index];
  const translator = new Translator(module, type, module.bodies[index - module.function.length + module.bodies.length]);
  translator.run();
  const locals = Array.from(translator.locals, (local, at) => (at < type.params.length ? `l${at}` : `l${at}=${ZEROS[local]}`));
  const declared = locals.splice(type.params.length);
  const views = Object.keys(translator.views);
  const watcher = views.length > 0 ? `var ${views};M.watch(v=>{${views.map((view) => `${view}=v.${view}`)}});` : "";
  // The parentheses make the engine compile the function at once, instead of parsing it twice.
  return `"use strict";${watcher}return(function wasm${index}(${locals}){${declared.length > 0 ? `var ${declared};` : ""}${translator.body()}})`;
}
