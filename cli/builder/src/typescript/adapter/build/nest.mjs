// Satisfies an application's imports of `euston:components` by nesting the committed components, so that they run within its limits.
// The format is in https://github.com/WebAssembly/component-model/blob/main/design/mvp/Binary.md.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { brotliDecompressSync } from "node:zlib";
import { ADAPTER } from "./install.mjs";

const NAMES = ["compression", "crypto", "unicode"];
/** What a build's result depends on, relative to the adapter. */
export const COMPONENT_FILES = ["components/components.wit", ...NAMES.map((name) => `components/${name}.wasm.br`)];

const PREAMBLE_BYTES = 8;
const SECTION = { component: 4, instance: 5, alias: 6, import: 10, export: 11 };
const INSTANCE_SORT = 5;

/** @param {string} name */
export const interfaceOf = (name) => `euston:components/${name}@0.1.0`;
/** @param {string} name */
export const readComponent = (name) => brotliDecompressSync(readFileSync(join(ADAPTER, `components/${name}.wasm.br`)));

/** @param {number} value @returns {number[]} */
const number = (value) => (value < 128 ? [value] : [(value & 127) | 128, ...number(value >>> 7)]);
/** @param {string} name */
const string = (name) => [...number(name.length), ...Buffer.from(name)];
/** @param {number} id @param {Uint8Array} body */
const section = (id, body) => Buffer.concat([Buffer.from([id, ...number(body.length)]), body]);
/** A section with one entry. @param {number} id @param {number[]} bytes */
const entry = (id, ...bytes) => section(id, Buffer.from([1, ...bytes]));

/** Bytes after their length, and where they end. @param {Buffer} bytes @param {number} offset */
function sized(bytes, offset) {
  let [length, shift] = [0, 0];
  for (; bytes[offset] >= 128; shift += 7) length += (bytes[offset++] - 128) * 2 ** shift;
  length += bytes[offset++] * 2 ** shift;
  return { body: bytes.subarray(offset, offset + length), end: offset + length };
}

/** The pinned tools write each import and export, always of an instance, as a section of its own. @param {Buffer} component */
export function* sectionsOf(component) {
  for (let offset = PREAMBLE_BYTES; offset < component.length; ) {
    const [id, { body, end }] = [component[offset], sized(component, offset + 1)];
    const name = id === SECTION.import || id === SECTION.export ? sized(body, 2) : undefined;
    if (name && (body[0] !== 1 || body[name.end] !== INSTANCE_SORT)) throw new Error(`the component's section of ${name.body} has an unexpected form`);
    yield { id, body, name: name?.body.toString() ?? "" };
    offset = end;
  }
}

/** A component with the application's exports, and its other imports. @param {Buffer} application */
export function nestComponents(application) {
  const sections = [...sectionsOf(application)];
  const imports = new Map(sections.filter(({ id }) => id === SECTION.import).map(({ name }, index) => [name, index]));
  const nested = NAMES.filter((name) => imports.has(interfaceOf(name)));
  if (nested.length === 0) return application;

  // The imports and their types are repeated. An empty instance keeps the index of one that is satisfied.
  const header = sections.slice(0, sections.findLastIndex(({ id }) => id === SECTION.import) + 1);
  const parts = header.map(({ id, body, name }) => (nested.map(interfaceOf).includes(name) ? entry(SECTION.instance, 1, 0) : section(id, body)));
  let [components, instances] = [0, imports.size];
  /** @param {number} id @param {number[]} bytes */
  const addInstance = (id, ...bytes) => (parts.push(entry(id, ...bytes)), instances++);
  /** @param {number} instance @param {string} name */
  const exportOf = (instance, name) => addInstance(SECTION.alias, INSTANCE_SORT, 0, ...number(instance), ...string(name));
  /** @param {Buffer} component @param {[string, number][]} args */
  const instantiate = (component, args) => {
    parts.push(section(SECTION.component, component));
    return addInstance(SECTION.instance, 0, ...number(components++), ...number(args.length), ...args.flatMap(([name, index]) => [...string(name), INSTANCE_SORT, ...number(index)]));
  };

  for (const name of nested) imports.set(interfaceOf(name), exportOf(instantiate(readComponent(name), []), interfaceOf(name)));
  const instance = instantiate(application, [...imports]);
  for (const { id, name } of sections) if (id === SECTION.export) addInstance(id, 0, ...string(name), INSTANCE_SORT, ...number(exportOf(instance, name)), 0);
  return Buffer.concat([application.subarray(0, PREAMBLE_BYTES), ...parts]);
}
