// Adapts a source file to the engine. No edit adds or removes a line, so stack traces stay right.

import { posix } from "node:path";
import { expandProperties, hasUnicodeProperties, imagePath, OWN_LOCATION } from "../sources.mjs";

/** @typedef {{ parse: typeof import("oxc-parser").parseSync, rewritePattern: typeof import("regexpu-core").default }} Tools */
/** @typedef {{ path: string, isOwn: boolean, isEntry: boolean }} File `path` is relative to the project. `isOwn` is false in a package. */

// Express 4 discards the promise of an asynchronous handler.
const EXPRESS_LAYER = /(^|\/)express[^/]*\/lib\/router\/layer\.js$/;

/** @param {any} node @param {(node: any) => void} visit */
function walk(node, visit) {
  if (typeof node?.type === "string") visit(node);
  for (const child of Object.values(node ?? {})) if (typeof child === "object") walk(child, visit);
}

/** Whether the node is `require.main === module` or `!module.parent`. @param {any} node */
function isMainTest({ operator, left, right, argument }) {
  const nameOf = (/** @type {any} */ node) => node.name ?? `${node.object?.name}.${node.property?.name}`;
  return operator === "!" ? nameOf(argument) === "module.parent" : /^===?$/.test(operator) && [left, right].map(nameOf).sort().join() === "module,require.main";
}

/** @param {string} text @param {File} file @param {Tools} tools @returns {string} */
export function rewrite(text, { path, isOwn, isEntry }, { parse, rewritePattern }) {
  const logsRejections = isOwn || EXPRESS_LAYER.test(path);
  if (!logsRejections && !/\\p\{/i.test(text) && !OWN_LOCATION.test(text)) return text;
  const { program, errors, module } = parse(/\.[cm]?tsx?$/.test(path) ? path : `${path}.jsx`, text);
  // The bundler reports them.
  if (errors.length > 0) return text;

  const filename = imagePath(path, isOwn);
  const meta = JSON.stringify({ url: `file://${encodeURI(filename)}`, filename, dirname: posix.dirname(filename), main: isEntry });
  /** @type {[start: number, end: number, replacement: string][]} */
  const edits = [];
  const [declared, assigned] = [new Set(), new Set()];
  walk(program, (node) => {
    if (hasUnicodeProperties(node)) {
      edits.push([node.start, node.end, expandProperties(node.regex, rewritePattern)]);
    } else if (node.type === "ExpressionStatement" && logsRejections) {
      const call = node.expression.operator === "void" ? node.expression.argument : node.expression;
      const isCall = call.type === "CallExpression" && call.callee.type !== "Super" && call.callee.name !== "require";
      if (isCall) edits.push([call.start, call.start, " eustonDiscard("], [call.end, call.end, ")"]);
    } else if (node.type === "MetaProperty" && node.meta.name === "import") {
      edits.push([node.start, node.end, `Object({ ...${meta}, env: process.env })`]);
    } else if (isEntry && isMainTest(node)) {
      edits.push([node.start, node.end, `true${"\n".repeat(text.slice(node.start, node.end).split("\n").length - 1)}`]);
    } else if (/^Class[DE]/.test(node.type) && node.id && !node.declare && !node.body.body.some((/** @type {any} */ member) => member.static && member.key?.name === "name")) {
      // The bundler renames classes.
      edits.push([node.body.start + 1, node.body.start + 1, `static{({}).constructor.defineProperty(this,"name",{value:"${node.id.name}"})}`]);
    } else if (node.type === "VariableDeclarator") {
      // The bundler follows `require` only if no declaration hides it.
      if (node.id.name === "require" && (node.init?.callee?.property ?? node.init?.callee)?.name === "createRequire") edits.push([node.id.start, node.id.start, "_"]);
      walk(node.id, ({ name }) => declared.add(name));
    } else if (node.type === "ImportSpecifier") {
      declared.add(node.local.name);
    } else if (node.type === "AssignmentExpression" || node.type === "ForInStatement" || node.type === "ForOfStatement") {
      if (node.left.type === "Identifier") assigned.add(node.left.name);
    }
  });

  if (program.hashbang) edits.push([0, program.hashbang.end, ""]);
  let prelude = "";
  for (const [name, value] of [["__filename", filename], ["__dirname", posix.dirname(filename)]]) {
    if (text.includes(name) && !declared.has(name)) prelude += `var ${name} = ${JSON.stringify(value)};`;
  }
  // The bundle is strict, but CommonJS may create a global variable by assigning it.
  for (const name of isOwn && !module.hasModuleSyntax ? assigned : []) {
    if (name !== "exports") prelude += `"${name}" in globalThis || (globalThis.${name} = undefined);`;
  }
  const edited = edits.sort((a, b) => b[0] - a[0] || b[1] - a[1]).reduce((rest, [start, end, replacement]) => rest.slice(0, start) + replacement + rest.slice(end), text);
  return prelude + edited;
}
