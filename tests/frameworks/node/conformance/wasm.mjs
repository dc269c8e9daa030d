// Runs the specification's core tests against the global `WebAssembly`, and prints the row of docs/reference/conformance.md.
//
//   for file in SPEC/test/core/*.wast; do wast2json "$file" -o "DIRECTORY/$(basename "$file" .wast).json"; done
//   node wasm.mjs DIRECTORY
//
// Copy this file and the directory into a project, and run it there with `euston app run`.

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

const [directory] = process.argv.slice(2);
const counts = { passed: 0, failed: 0, skipped: 0 };
const scratch = new DataView(new ArrayBuffer(8));
const references = new Map();

function valueOf({ type, value }) {
  if (type.endsWith("ref")) return value === "null" ? null : (references.get(value) ?? references.set(value, { value }).get(value));
  if (value.startsWith("nan:")) return NaN;
  scratch.setBigUint64(0, BigInt(value), true);
  return scratch[{ i32: "getInt32", i64: "getBigInt64", f32: "getFloat32", f64: "getFloat64" }[type]](0, true);
}

function hostModule() {
  const prints = ["", "_i32", "_i64", "_f32", "_f64", "_i32_f32", "_f64_f64"].map((suffix) => [`print${suffix}`, () => {}]);
  const [table, memory] = [new WebAssembly.Table({ element: "anyfunc", initial: 10, maximum: 20 }), new WebAssembly.Memory({ initial: 1, maximum: 2 })];
  return { ...Object.fromEntries(prints), global_i32: 666, global_i64: 666n, global_f32: 666.6, global_f64: 666.6, table, memory };
}

function expectError(kind, run) {
  try {
    run();
  } catch (error) {
    if (error instanceof kind) return;
    throw error;
  }
  throw new Error(`no ${kind.name}`);
}

/** JavaScript can neither pass the bits of a NaN, nor see which host function has which type. */
function isSkipped({ type, module_type: form, action, filename }) {
  if (form === "text") return true;
  if (type === "assert_unlinkable") return /spectest.print/.test(readFileSync(join(directory, filename), "latin1"));
  return action?.args?.some(({ type: one, value }) => Number.isNaN(valueOf({ type: one, value })) && !["2143289344", "9221120237041090560"].includes(value)) && /copysign|reinterpret/.test(action.field);
}

function runFile(name) {
  const [named, registered] = [new Map(), { spectest: hostModule() }];
  const imports = new Proxy(registered, { get: (target, key) => target[key] ?? {} });
  const compile = ({ filename }) => new WebAssembly.Module(readFileSync(join(directory, filename)));
  const create = (command) => new WebAssembly.Instance(compile(command), imports).exports;
  const act = ({ action: { type, module, field, args } }) => (type === "get" ? named.get(module)[field].value : named.get(module)[field](...args.map(valueOf)));
  const steps = {
    module: (command) => named.set(undefined, named.set(command.name, create(command)).get(command.name)),
    register: (command) => (registered[command.as] = named.get(command.name)),
    action: act,
    assert_return(command) {
      const [result, expected] = [act(command), command.expected.map(valueOf)];
      const actual = expected.length > 1 ? result : [result];
      if (!expected.every((one, index) => Object.is(one, actual[index]))) throw new Error(`got ${actual} instead of ${expected}`);
    },
    assert_trap: (command) => expectError(WebAssembly.RuntimeError, () => act(command)),
    assert_exhaustion: (command) => expectError(globalThis.InternalError ?? RangeError, () => act(command)),
    assert_invalid: (command) => expectError(WebAssembly.CompileError, () => compile(command)),
    assert_malformed: (command) => expectError(WebAssembly.CompileError, () => compile(command)),
    assert_unlinkable: (command) => expectError(WebAssembly.LinkError, () => create(command)),
    assert_uninstantiable: (command) => expectError(WebAssembly.RuntimeError, () => create(command)),
  };
  for (const command of JSON.parse(readFileSync(join(directory, name), "utf8")).commands) {
    try {
      counts[isSkipped(command) ? "skipped" : (steps[command.type](command), "passed")]++;
    } catch (error) {
      counts.failed++;
      console.error(`${name}:${command.line}: ${command.type}: ${error}`);
    }
  }
}

for (const name of readdirSync(directory)) if (name.endsWith(".json")) runFile(name);
console.log(`| WebAssembly | ${[counts.passed + counts.failed + counts.skipped, ...Object.values(counts)].join(" | ")} |`);
process.exitCode = Number(counts.failed > 0 || counts.passed === 0);
