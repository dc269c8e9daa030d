// Satisfies the engine's imports of unused interfaces within the component. All processes then share one engine, while each
// component imports only what it needs. The format is in https://webassembly.github.io/spec/core/binary/modules.html.

const SECTION = { type: 1, import: 2 };
/** @type {Record<number, string>} */
const VALUE_TYPES = { 0x7f: "i32", 0x7e: "i64", 0x7d: "f32", 0x7c: "f64" };

/** The pinned engine has only numeric types, and imports only functions. @param {Uint8Array} engine */
function importsOf(engine) {
  let offset = 8;
  /** @returns {number} */
  const number = () => (engine[offset] >= 128 ? engine[offset++] - 128 + 128 * number() : engine[offset++]);
  const sized = (size = number()) => engine.subarray(offset, (offset += size));
  const name = () => Buffer.from(sized()).toString();
  const values = () => Array.from(sized(), (type) => VALUE_TYPES[type]).join(" ");
  const expect = (/** @type {number} */ byte) => {
    if (engine[offset++] !== byte) throw new Error(`the engine has an unexpected form at byte ${offset - 1}`);
  };
  /** @template T @param {number} id @param {() => T} read */
  const section = (id, read) => (expect(id), number(), Array.from({ length: number() }, read));
  const types = section(SECTION.type, () => (expect(0x60), `(param ${values()}) (result ${values()})`));
  return section(SECTION.import, () => ({ module: name(), field: name(), type: (expect(0), types[number()]) }));
}

/** The engine's own code imports earlier versions of some interfaces. @param {string} name */
const unversioned = (name) => name.split("@")[0];

/** For each interface, the text of a module whose functions trap. @param {Uint8Array} engine @param {string[]} omitted */
export function stubsOf(engine, omitted) {
  const imports = importsOf(engine).filter(({ module }) => omitted.map(unversioned).includes(unversioned(module)));
  return Array.from(new Set(imports.map(({ module }) => module)), (name) => {
    const functions = imports.filter(({ module }) => module === name).map(({ field, type }) => `(func (export "${field}") ${type} unreachable)`);
    return { name, text: `(module ${functions.join(" ")})` };
  });
}
