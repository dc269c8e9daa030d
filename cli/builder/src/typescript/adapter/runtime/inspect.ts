// Node.js's formatting of values, from a package that copies two built-ins that the engine lacks while it loads.

Object.assign(globalThis, { Atomics: {} });
// The package uses this only to align columns.
Object.assign(String.prototype, { normalize: String.prototype.toString });
export const { format, formatWithOptions, inspect, stripVTControlCharacters } = require("node-inspect-extracted") as typeof import("node:util");
Reflect.deleteProperty(globalThis, "Atomics");
Reflect.deleteProperty(String.prototype, "normalize");
