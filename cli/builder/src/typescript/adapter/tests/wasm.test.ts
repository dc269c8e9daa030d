// Compares the translation of random WebAssembly programs with Node.js's engine. For a longer run, set ROUNDS and SEED.

import assert from "node:assert/strict";
import { test } from "node:test";
import { WebAssembly as own } from "../process/wasm.ts";
import { OPERATORS, PREFIXED } from "../process/wasm/operators.ts";

type Bytes = number[];

const ROUNDS = Number(process.env.ROUNDS ?? 300);
let state = Number(process.env.SEED ?? 1);
const random = (bound: number): number => (state = (state * 48_271) % 2_147_483_647) % bound;
const pick = <T>(items: readonly T[]): T => items[random(items.length)];

const TYPES = ["i", "l", "f", "d"];
const codeOf = (type: string): number => 0x7f - TYPES.indexOf(type);
/** The opcode, and the logarithm of the size. */
const LOADS: Record<string, Bytes[]> = { i: [[0x28, 2], [0x2c, 0], [0x2f, 1]], l: [[0x29, 3], [0x32, 1], [0x35, 2]], f: [[0x2a, 2]], d: [[0x2b, 3]] };
const STORES: Record<string, Bytes[]> = { i: [[0x36, 2], [0x3a, 0], [0x3b, 1]], l: [[0x37, 3], [0x3c, 0], [0x3e, 2]] };
/** They would show the bits of a NaN, which engines may choose. So would a store of a float. */
const REVEALING = [0x98, 0xa6, 0xbc, 0xbd];
const NUMERIC = OPERATORS.flatMap((operator, opcode) => (operator && !REVEALING.includes(opcode) ? [{ ...operator, bytes: opcode < PREFIXED ? [opcode] : [0xfc, opcode - PREFIXED] }] : []));

const sized = (bytes: Bytes): Bytes => [(bytes.length & 127) | 128, ((bytes.length >> 7) & 127) | 128, bytes.length >> 14, ...bytes];
const moduleOf = (...sections: Bytes[]): Uint8Array<ArrayBuffer> => Uint8Array.from([0, 0x61, 0x73, 0x6d, 1, 0, 0, 0, ...sections.flatMap(([id, ...bytes]) => [id, ...sized(bytes)])]);

function constant(type: string): Bytes {
  const float = pick([0, -0, 0.5, -1.5, 2.5, 1e9, 3e9, -1e19, Infinity, NaN]);
  if (type === "f" || type === "d") return [type === "f" ? 0x43 : 0x44, ...new Uint8Array((type === "f" ? Float32Array : Float64Array).of(float).buffer)];
  return [type === "i" ? 0x41 : 0x42, ...Array.from({ length: random(type === "i" ? 4 : 9) }, () => 128 + random(128)), random(128)];
}

/** `labels` has the type of each enclosing block, the innermost first. Each type has two locals. */
function expression(type: string, depth: number, labels: string[]): Bytes {
  const inner = (one: string, ...more: string[]): Bytes => expression(one, depth - 1, [...more, ...labels]);
  const local = (one: string): number => TYPES.indexOf(one) + 4 * random(2);
  const access = (choices: Bytes[], value: Bytes): Bytes => {
    const [opcode, size] = pick(choices);
    return [...inner("i"), ...(random(40) ? [0x41, pick([24, 31]), 0x71] : []), ...value, opcode, random(4) ? size : 0, pick([0, 0, 3, 8])];
  };
  if (depth <= 0) return random(2) ? constant(type) : [0x20, local(type)];
  const [other, label, integer] = [pick(TYPES), random(labels.length), pick(["i", "l"])];
  const operate = (): Bytes => {
    const { operand, parts, bytes } = pick(NUMERIC.filter(({ result }) => result === type));
    return [...parts.slice(1).flatMap(() => inner(operand)), ...bytes];
  };
  const effect = pick([
    () => [...inner(other), 0x21, local(other)],
    () => [...inner(other), 0x1a],
    () => [...inner("i"), 0x24, 0],
    () => access(STORES[integer], inner(integer)),
    () => [...inner(labels[label]), ...inner("i"), 0x0d, label, 0x1a],
  ]);
  return pick([
    operate,
    operate,
    operate,
    () => [...inner(type), 0x22, local(type)],
    () => access(LOADS[type], []),
    () => (type === "i" ? pick([[0x23, 0], [...inner("i"), 0x10, 0]]) : inner(type)),
    () => [...effect(), ...inner(type)],
    () => [...inner(type), ...effect()],
    () => [...inner(type), ...inner(type), ...inner("i"), 0x1b],
    () => [0x02, codeOf(type), ...inner(type, type), 0x0b],
    () => [...inner("i"), 0x04, codeOf(type), ...inner(type, type), 0x05, ...inner(type, type), 0x0b],
    () => (random(6) ? inner(type) : [...inner(labels[label]), ...inner("i"), 0x0e, 1, label, labels.lastIndexOf(labels[label])]),
  ])();
}

/** It imports the function `h.f`, and exports the function `f`, the memory `m` and the global `g`. */
function program(): Uint8Array<ArrayBuffer> {
  const type = pick(TYPES);
  const body = [4, ...TYPES.flatMap((one) => [1, codeOf(one)]), ...expression(type, 6, [type]), 0x0b];
  return moduleOf(
    [1, 2, 0x60, 1, 0x7f, 1, 0x7f, 0x60, 4, ...TYPES.map(codeOf), 1, codeOf(type)],
    [2, 1, 1, 0x68, 1, 0x66, 0, 0],
    [3, 1, 1],
    [5, 1, 0, 1],
    [6, 1, 0x7f, 1, 0x41, 5, 0x0b],
    [7, 3, 1, 0x66, 0, 1, 1, 0x6d, 2, 0, 1, 0x67, 3, 0],
    [10, 1, ...sized(body)],
  );
}

/** The result or trap, and each side effect in its order. */
function observe({ Instance, Module, RuntimeError }: typeof own, bytes: Uint8Array): unknown {
  const events: unknown[] = [];
  const call = (value: number): number => (events.push(value, g.value), (memory[value & 31] += 77), (g.value += 1));
  const { f, m, g } = new Instance(new Module(bytes), { h: { f: call } }).exports as { f: (...args: unknown[]) => unknown; m: { buffer: ArrayBuffer }; g: { value: number } };
  const memory = new Uint8Array(m.buffer, 0, 64);
  try {
    events.push(f(9, -(2n ** 40n), 1.25, -7.5));
  } catch (error) {
    if (!(error instanceof RuntimeError)) throw error;
    events.push(error.message.replace("remainder", "divide"));
  }
  return [events, g.value, memory];
}

test("random programs have the same results, traps and side effects as in Node.js", () => {
  for (let round = 0; round < ROUNDS; round++) {
    const bytes = program();
    assert.deepEqual(observe(own, bytes), observe(WebAssembly as never, bytes), Buffer.from(bytes).toString("base64"));
  }
});

test("a function of a large module is validated at its first call, or by validate", () => {
  const padding = sized([0, ...new Uint8Array(140_000).fill(0x01), 0x0b]);
  const bytes = moduleOf([1, 1, 0x60, 0, 0], [3, 2, 0, 0], [7, 1, 1, 0x66, 0, 0], [10, 2, ...sized([0, 0x12, 0, 0x0b]), ...padding]);
  const { f } = new own.Instance(new own.Module(bytes)).exports as { f: () => void };
  assert.throws(f, { name: "CompileError", message: /tail calls/ });
  assert.equal(own.validate(bytes), false);
});
