// The operand stack and the control flow of a function that is being translated. It checks their types, and collects the statements.
//
// An operand is a JavaScript expression: a constant, a local `l0`, the variable `s0` of its position, or anything else in parentheses.
// The last kind may trap or read state, so it is assigned to its variable before any statement. It uses no variable of a lower position.
//
// The engine's parser allows few nested blocks. So a function is one `switch` in a loop, and a branch sets `L` to a case.

import type { FunctionType } from "./decode.ts";
import { invalid } from "./errors.ts";

export interface Frame {
  kind: "function" | "block" | "loop" | "if" | "else";
  type: FunctionType;
  /** Of the stack below its parameters. */
  height: number;
  /** The case that a branch goes to, or 0 if none does yet. */
  label: number;
  elseLabel: number;
  isUnreachable: boolean;
}

/** The type of an operand that unreachable code takes from an empty stack. */
export const ANY = "*";
/** Of an expression, which also bounds its depth for the parser. */
const LENGTH_MAX = 100;
const TYPE_NAMES: Record<string, string> = { i: "i32", l: "i64", f: "f32", d: "f64", r: "funcref", x: "externref", [ANY]: "a value" };

export const isSimple = (code: string): boolean => code[0] !== "(";

export class Emitter {
  text = "";
  readonly frames: Frame[];
  /** The innermost. */
  frame: Frame;
  readonly types: string[] = [];
  readonly codes: string[] = [];
  height = 0;
  /** The type of the last operand that was taken. */
  popped = ANY;
  labels = 0;
  variables = 0;

  constructor(type: FunctionType) {
    this.frame = { kind: "function", type, height: 0, label: 0, elseLabel: 0, isUnreachable: false };
    this.frames = [this.frame];
  }

  push(type: string, code: string): void {
    this.types[this.height] = type;
    this.codes[this.height++] = code;
    if (code.length > LENGTH_MAX) this.settle();
  }

  pop(expected: string): string {
    if (this.height === this.frame.height) {
      this.popped = ANY;
      return this.frame.isUnreachable ? "0" : invalid(`expected ${TYPE_NAMES[expected]}, but the stack is empty`);
    }
    const type = (this.popped = this.types[--this.height]);
    if (type !== expected && type !== ANY && expected !== ANY) invalid(`expected ${TYPE_NAMES[expected]}, but found ${TYPE_NAMES[type]}`);
    return this.codes[this.height];
  }

  popAll(types: string): string[] {
    const codes: string[] = [];
    for (let index = types.length - 1; index >= 0; index--) codes.push(this.pop(types[index]));
    return codes.reverse();
  }

  /** An i32 as a truth value. */
  popCondition(): string {
    const code = this.pop("i");
    return code.endsWith("?1:0)") ? `${code.slice(0, -5)})` : code.endsWith("?0:1)") ? `(!${code.slice(1, -5)})` : code;
  }

  variable(position: number): string {
    if (position >= this.variables) this.variables = position + 1;
    return `s${position}`;
  }

  /** Pushes values that are in the variables of their positions. */
  pushVariables(types: string): void {
    for (let index = 0; index < types.length; index++) this.push(types[index], this.variable(this.height));
  }

  /** Evaluates the operands that a statement could change or must follow. `local` is the one that it sets, or `ANY` for all. */
  settle(local?: string): void {
    const { codes, height } = this;
    for (let position = this.frame.height; position < height; position++) {
      const code = codes[position];
      if (code[0] === "(" || code === local || (local === ANY && code[0] === "l")) this.text += `${(codes[position] = this.variable(position))}=${code};`;
    }
  }

  /** Its operands have been taken. */
  statement(code: string, local?: string): void {
    if (this.height > this.frame.height) this.settle(local);
    this.text += code;
  }

  /** A statement whose value is an operand, or an array of several. */
  produce(results: string, code: string): void {
    const { height } = this;
    if (results.length < 2) this.statement(results ? `${this.variable(height)}=${code};` : `${code};`);
    else this.statement(`v=${code};${this.moves(Array.from(results, (_, index) => `v[${index}]`), height)}`);
    this.pushVariables(results);
  }

  /** Assigns values to the variables from a position on. */
  moves(codes: string[], position: number): string {
    let text = "";
    for (let index = 0; index < codes.length; index++) {
      const variable = this.variable(position + index);
      if (codes[index] !== variable) text += `${variable}=${codes[index]};`;
    }
    return text;
  }

  /** The statements of a branch that takes these values along. */
  jump(target: Frame, codes: string[]): string {
    if (target.kind === "function") return codes.length > 1 ? `return[${codes}];` : `return ${codes[0] ?? ""};`;
    return `${this.moves(codes, target.height)}L=${(target.label ||= ++this.labels)};continue;`;
  }

  /** After a statement that never continues with the next. */
  leave(code: string): void {
    this.statement(code);
    this.height = this.frame.height;
    this.frame.isUnreachable = true;
  }

  /** `condition` is that of an `if`. */
  open(kind: Frame["kind"], type: FunctionType, condition?: string): void {
    const params = this.popAll(type.params);
    this.statement(this.moves(params, this.height), ANY);
    const frame = { kind, type, height: this.height, label: 0, elseLabel: 0, isUnreachable: false };
    if (kind === "loop") this.text += `case ${(frame.label = ++this.labels)}:`;
    else if (kind === "if") this.text += `if(!${condition}){L=${(frame.elseLabel = ++this.labels)};continue}`;
    this.frames.push((this.frame = frame));
    this.pushVariables(type.params);
  }

  popResults(): string[] {
    const codes = this.popAll(this.frame.type.results);
    return this.height === this.frame.height ? codes : invalid("a block leaves too many values");
  }

  otherwise(): void {
    const { frame } = this;
    if (frame.kind !== "if") invalid("else without if");
    this.text += `${this.jump(frame, this.popResults())}case ${frame.elseLabel}:`;
    frame.kind = "else";
    frame.isUnreachable = false;
    this.pushVariables(frame.type.params);
  }

  /** Returns whether that was the end of the function. */
  close(): boolean {
    const { frame } = this;
    const { kind, type, label } = frame;
    const codes = this.popResults();
    if (kind === "function") return (this.text += this.jump(frame, codes)), true;
    if (codes.length > 0) this.text += this.moves(codes, frame.height);
    if (kind === "if") this.text += type.params === type.results ? `case ${frame.elseLabel}:` : invalid("an if without else must return its parameters");
    if (kind !== "loop" && label > 0) this.text += `case ${label}:`;
    this.frames.pop();
    this.frame = this.frames[this.frames.length - 1];
    this.pushVariables(type.results);
    return false;
  }

  /** `a`, `t` and `v` are temporaries of single instructions. */
  body(): string {
    const variables = `var a,t,v${Array.from({ length: this.variables }, (_, position) => `,s${position}`).join("")};`;
    return variables + (this.labels > 0 ? `for(var L=0;;)switch(L){case 0:${this.text}}` : this.text);
  }
}
