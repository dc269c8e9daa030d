// ComponentizeJS replaces `random_get` with a trap (https://github.com/bytecodealliance/ComponentizeJS/issues/334), but
// OpenSSL needs it for RSA and ECDSA. This gives it a body that calls wasi:random, which the engine already imports.

/** @typedef {{ id: number, content: Buffer }} Section */

const [CUSTOM, CORE_MODULE, IMPORT, CODE] = [0, 1, 2, 10];
const FUNCTION_NAMES = 1;
const HEADER_BYTES = 8;

class Reader {
  /** @param {Buffer} bytes */
  constructor(bytes, offset = 0) {
    this.bytes = bytes;
    this.offset = offset;
  }

  /** An unsigned LEB128. */
  number() {
    for (let value = 0, scale = 1; ; scale *= 128) {
      const byte = this.bytes.readUInt8(this.offset++);
      value += (byte & 127) * scale;
      if (byte < 128) return value;
    }
  }

  sized() {
    const size = this.number();
    return this.bytes.subarray(this.offset, (this.offset += size));
  }

  /** @template T @param {() => T} item */
  vector(item) {
    return Array.from({ length: this.number() }, item);
  }

  sections() {
    /** @type {Section[]} */
    const sections = [];
    while (this.offset < this.bytes.length) sections.push({ id: this.number(), content: this.sized() });
    return sections;
  }
}

/** @param {number} value @returns {number[]} */
function leb(value) {
  return value < 128 ? [value] : [(value & 127) | 128, ...leb(value >>> 7)];
}

/** @param {Buffer} original @param {Section[]} sections */
function assemble(original, sections) {
  return Buffer.concat([original.subarray(0, HEADER_BYTES), ...sections.flatMap(({ id, content }) => [Buffer.from([id, ...leb(content.length)]), content])]);
}

/** @template T @param {T | undefined} value @param {string} what */
function found(value, what) {
  if (value === undefined) throw new Error(`the JavaScript engine has no ${what}`);
  return value;
}

/** The body of `random_get(pointer, length)`, which stores one byte for each call of the import. @param {number} importIndex */
function body(importIndex) {
  return Buffer.from([
    0x00, // no locals
    0x03, 0x40, // loop
    0x20, 0x01, 0x04, 0x40, // if length
    0x20, 0x01, 0x41, 0x01, 0x6b, 0x22, 0x01, // --length
    0x20, 0x00, 0x6a, // + pointer
    0x10, ...leb(importIndex), 0x3c, 0x00, 0x00, // i64.store8 of get-random-u64()
    0x0c, 0x01, 0x0b, 0x0b, // continue; end of if and loop
    0x41, 0x00, 0x0b, // return success
  ]);
}

/** @param {Uint8Array} component */
export function restoreRandomGet(component) {
  const original = Buffer.from(component);
  const outer = new Reader(original, HEADER_BYTES).sections();
  const engine = found(outer.filter(({ id }) => id === CORE_MODULE).sort((a, b) => b.content.length - a.content.length)[0], "module");
  const sections = new Reader(engine.content, HEADER_BYTES).sections();
  const section = (/** @type {number} */ wanted) => found(sections.find(({ id }) => id === wanted), `section ${wanted}`);

  const importReader = new Reader(section(IMPORT).content);
  const imports = importReader.vector(() => {
    const [, name, kind] = [importReader.sized(), importReader.sized(), importReader.number(), importReader.number()];
    if (kind !== 0) throw new Error("the JavaScript engine imports something other than a function");
    return name.toString();
  });
  const custom = sections.filter(({ id }) => id === CUSTOM).map(({ content }) => new Reader(content));
  const names = found(custom.find((reader) => reader.sized().toString() === "name"), "names").sections();
  const nameReader = new Reader(found(names.find(({ id }) => id === FUNCTION_NAMES), "function names").content);
  const functions = nameReader.vector(() => ({ index: nameReader.number(), name: nameReader.sized().toString() }));
  const target = found(functions.find(({ name }) => name === "random_get"), "random_get").index - imports.length;
  const source = found([...imports.keys()].find((index) => imports[index] === "get-random-u64"), "get-random-u64");

  const codeReader = new Reader(section(CODE).content);
  const bodies = codeReader.vector(() => codeReader.sized());
  if (bodies[target]?.toString("hex") !== "00000b") throw new Error("the JavaScript engine's random_get is not the expected trap");
  bodies[target] = body(source);
  section(CODE).content = Buffer.concat([Buffer.from(leb(bodies.length)), ...bodies.flatMap((one) => [Buffer.from(leb(one.length)), one])]);
  engine.content = assemble(engine.content, sections);
  return assemble(original, outer);
}
