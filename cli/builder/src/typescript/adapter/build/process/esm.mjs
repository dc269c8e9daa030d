// Replaces the imports and exports of an ES module with calls of process/modules.ts, because the engine can load only scripts at run time.

import { patternNames } from "./syntax.mjs";

/** @typedef {[start: number, end: number, replacement: string]} Edit */

const DEFAULT = "$eustonDefault";
const quote = JSON.stringify;

/** @param {any} node @returns {string} */
function nameOf(node) {
  return node.name ?? node.value;
}

/**
 * `header` declares the exports and links the imports. `exported` is undefined if `export *` hides the list.
 * @param {any} program @param {ReturnType<typeof import("./syntax.mjs").analyse>} found
 */
export function linkModule(program, { references, assigned, statementStarts }) {
  /** @type {Edit[]} */
  const edits = [];
  /** @type {string[]} */
  const specifiers = [];
  /** By local and by exported name. A whole namespace has no member. @type {Map<string, { source: number, member?: string }>[]} */
  const [imports, forwarded] = [new Map(), new Map()];
  /** The local name of each export. @type {Map<string, string>} */
  const exports = new Map();
  /** @type {number[]} */
  const stars = [];

  for (const node of program.body) {
    if (!/^(Import|Export)/.test(node.type)) continue;
    const { declaration, start, end } = node;
    const source = node.source ? specifiers.push(node.source.value) - 1 : -1;
    if (node.type === "ExportDefaultDeclaration" && !(declaration.id && declaration.type.endsWith("Declaration"))) {
      // The property gives an anonymous function or class its name.
      edits.push([start, declaration.start, `;var ${DEFAULT}={default:`], [declaration.end, end, "}.default;"]);
      exports.set("default", DEFAULT);
      continue;
    }
    edits.push([start, declaration?.start ?? end, ";"]);
    for (const name of patternNames(declaration)) exports.set(node.type === "ExportDefaultDeclaration" ? "default" : name, name);
    if (node.exported) forwarded.set(nameOf(node.exported), { source });
    else if (node.type === "ExportAllDeclaration") stars.push(source);
    for (const { type, local, imported, exported } of node.specifiers ?? []) {
      if (!exported) imports.set(local.name, { source, member: type === "ImportDefaultSpecifier" ? "default" : imported && nameOf(imported) });
      else if (node.source) forwarded.set(nameOf(exported), { source, member: nameOf(local) });
      else exports.set(nameOf(exported), local.name);
    }
  }

  let header = "";
  for (const [name, local] of exports) {
    const origin = imports.get(local);
    if (origin) forwarded.set(name, origin);
    else header += `$euston.export(${quote(name)},()=>${local},${assigned.has(local)});`;
  }
  header += specifiers.map((specifier, index) => `const $import${index}=$euston.link(${quote(specifier)},${stars.includes(index)});`).join("");
  for (const [name, { source, member }] of forwarded) {
    header += member === undefined ? `$euston.export(${quote(name)},()=>$import${source},false);` : `$euston.forward(${quote(name)},$import${source},${quote(member)});`;
  }

  /** The members that the code uses, by specifier. @type {Map<string, Set<string>>} */
  const used = new Map(specifiers.map((specifier) => [specifier, new Set()]));
  for (const { node, isCalled, isShorthand } of references) {
    const { source, member } = /** @type {{ source: number, member?: string }} */ (imports.get(node.name));
    if (member !== undefined) used.get(specifiers[source])?.add(member);
    const value = `$import${source}${member === undefined ? "" : /^[a-z_$][\w$]*$/i.test(member) ? `.${member}` : `[${quote(member)}]`}`;
    // A parenthesis must not continue the previous statement.
    const callee = `${statementStarts.has(node.start) ? "0," : ""}(0,${value})`;
    edits.push([node.start, node.end, isCalled ? callee : isShorthand ? `${node.name}:${value}` : value]);
  }
  return { edits, header, used, exported: stars.length > 0 ? undefined : [...exports.keys(), ...forwarded.keys()] };
}
