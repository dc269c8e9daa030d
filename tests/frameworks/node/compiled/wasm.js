// (module
//   (import "host" "call" (func $call (param i32 externref) (result i32 f64)))
//   (import "host" "counter" (global $counter (mut i64)))
//   (memory (export "memory") 1 3) (data (i32.const 1) "wasm")
//   (table (export "table") funcref (elem $divide $depth))
//   (func $divide (export "divide") (param i32 i32) (result i32) (i32.div_s (local.get 0) (local.get 1)))
//   (func $depth (export "depth") (param i32) (result i32)
//     (if (result i32) (local.get 0) (then (i32.add (call $depth (i32.sub (local.get 0) (i32.const 1))) (i32.const 1))) (else (i32.const 0))))
//   (func (export "indirect") (param i32) (result i32) (call_indirect (param i32) (result i32) (i32.const 7) (local.get 0)))
//   (func (export "load") (param i32) (result i64) (i64.load offset=1 (local.get 0)))
//   (func (export "grow") (param i32) (result i32) (memory.grow (local.get 0)))
//   (func (export "nan") (result i64) (f64.store (i32.const 16) (f64.neg (f64.const nan:0x123))) (i64.load (i32.const 16)))
//   (func (export "call") (param i32 externref) (result i32 f64)
//     (global.set $counter (i64.mul (global.get $counter) (i64.const 0x100000001)))
//     (call $call (local.get 0) (local.get 1))
//     (i32.store8 (local.get 0) (i32.const 42))))
const BYTES = Buffer.from(
  "AGFzbQEAAAABHAVgAn9vAn98YAJ/fwF/YAF/AX9gAX8BfmAAAX4CHQIEaG9zdARjYWxsAAAEaG9zdAdjb3VudGVyA34BAwgHAQICAwIEAAQFAXABAgIFBAEBAQMHSQkGbWVtb3J5AgAFdGFibGUBAA" +
  "ZkaXZpZGUAAQVkZXB0aAACCGluZGlyZWN0AAMEbG9hZAAEBGdyb3cABQNuYW4ABgRjYWxsAAcJCAEAQQALAgECCmkHBwAgACABbQsUACAABH8gAEEBaxACQQFqBUEACwsJAEEHIAARAgALBwAgACkD" +
  "AQsGACAAQAALFgBBEEQjAQAAAADwf5o5AwBBECkDAAsaACMAQoGAgIAQfiQAIAAgARAAIABBKjoAAAsLCgEAQQELBHdhc20=",
  "base64",
);
const EMPTY = BYTES.subarray(0, 8);

function create(call = () => [0, 0]) {
  const counter = new WebAssembly.Global({ value: "i64", mutable: true }, 3n);
  return { counter, ...new WebAssembly.Instance(new WebAssembly.Module(BYTES), { host: { call, counter } }).exports };
}

/** A function with this many blocks inside each other, and a table that branches to each, as compilers write a `switch`. */
function nested(count) {
  const number = (value) => [(value & 127) | 128, value >> 7];
  const sized = (bytes) => [...number(bytes.length), ...bytes];
  const each = (bytes) => Array.from({ length: count }, (_, index) => bytes(index)).flat();
  const body = [0, ...each(() => [0x02, 0x40]), 0x20, 0, 0x0e, ...number(count - 1), ...each(number), ...each((index) => [0x0b, 0x41, ...number(index), 0x0f]), 0x0b];
  return Buffer.from([...EMPTY, 1, 6, 1, 0x60, 1, 0x7f, 1, 0x7f, 3, 2, 1, 0, 7, 5, 1, 1, 0x66, 0, 0, 10, ...sized([1, ...sized(body)])]);
}

export function* wasm() {
  yield ["reflection", async () => {
    const module = await WebAssembly.compile(BYTES);
    return [WebAssembly.Module.imports(module), WebAssembly.Module.exports(module), `${module}`, WebAssembly.validate(BYTES), WebAssembly.validate(BYTES.subarray(0, -1))];
  }];
  yield ["values", () => {
    const { divide, load, nan, depth, indirect } = create();
    return [divide("-7", 2.9), divide.name, divide.length, `${load(0)}`, `${load(65_527)}`, `${nan()}`, depth(3000), indirect(1)];
  }];
  yield ["nested blocks", async () => [0, 150, 499, -1].map((await WebAssembly.instantiate(nested(500))).instance.exports.f)];
  yield ["growth", () => {
    const { memory, grow, load } = create();
    const first = memory.buffer;
    const sizes = [`${load(7)}`, grow(1), first.byteLength, memory.grow(1), grow(1), memory.buffer.byteLength];
    new Uint8Array(memory.buffer)[150_000] = 9;
    return [sizes, `${load(149_999)}`, Buffer.from(memory.buffer, 1, 4).toString()];
  }];
  yield ["calls in both directions", () => {
    const token = {};
    const { call, memory, counter } = create((address, given) => (address > 20 ? [call(address - 1, given)[0] + Number(given === token), 0.5] : [memory.grow(1), 0]));
    return [call(40, token), [...new Uint8Array(memory.buffer, 19, 3)], `${counter.value}`];
  }];
  yield ["tables", () => {
    const [{ table, indirect, divide }, other] = [create(), create()];
    const isSame = table.get(0) === divide;
    table.set(0, other.depth);
    const references = new WebAssembly.Table({ element: "externref", initial: 1 });
    return [isSame, indirect(0), references.grow(2, "a"), references.get(2), typeof references.get(0), references.length];
  }];
  yield ["use after a trap", () => {
    const { divide } = create();
    try {
      return divide(1, 0);
    } catch (error) {
      return [error instanceof WebAssembly.RuntimeError, error.message, divide(6, 3)];
    }
  }];
  const failures = {
    address: () => create().load(65_528),
    "negative address": () => create().load(-1),
    quotient: () => create().divide(-(2 ** 31), -1),
    signature: () => create().indirect(0),
    index: () => create().indirect(2),
    argument: () => create().divide(1n, 1),
    callback: () => create(() => JSON.parse("{")).call(),
    results: () => create(() => [1]).call(),
    element: () => create().table.set(0, () => {}),
    growth: () => create().memory.grow(3),
    bytes: () => WebAssembly.compile(BYTES.subarray(1)),
    source: () => WebAssembly.instantiate("text"),
    imports: () => WebAssembly.instantiate(BYTES),
    global: () => WebAssembly.instantiate(BYTES, { host: { call() {}, counter: 1n } }),
  };
  for (const [name, run] of Object.entries(failures)) yield [`invalid ${name}`, run];
}

export function* withoutSimd() {
  yield ["simd", () => WebAssembly.compile(Buffer.from([...EMPTY, 1, 5, 1, 0x60, 1, 0x7b, 0]))];
}
