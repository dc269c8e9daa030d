// Finds what a module's syntax tree imports, declares and refers to.

import { usesIntl } from "../intl/uses.mjs";
import { hasUnicodeProperties } from "../sources.mjs";

/** @typedef {any} Node A node of ESTree. */
/** @typedef {"import-statement" | "require-call" | "dynamic-import"} ImportKind */

/** Their children may run later or never. */
const CONDITIONAL = /Function|^(If|Switch|For|While|Conditional|Logical|Catch|ClassBody)/;
const PATH = /^[\w@./-]{2,100}$/;

/** The variables of a pattern. @param {Node} node @returns {string[]} */
export function patternNames(node) {
  if (!node) return [];
  if (node.type === "Identifier") return [node.name];
  if (node.type === "MemberExpression") return [];
  return (node.declarations ?? node.properties ?? node.elements ?? [node.id ?? node.left ?? node.argument ?? node.value]).flatMap(patternNames);
}

/** @param {Node} node @returns {string | undefined} */
function literalText(node) {
  if (node?.type === "TemplateLiteral" && node.expressions.length === 0) return node.quasis[0].value.cooked;
  return typeof node?.value === "string" ? node.value : undefined;
}

/** @param {Node} node */
function isImportFunction({ callee, arguments: args }) {
  return callee?.name === "Function" && args.length === 2 && literalText(args[1])?.replace(/[\s;]/g, "") === `returnimport(${literalText(args[0])})`;
}

/** The range in which a declaration's name is visible, in strict code. @param {Node} node @param {Node[]} ancestors */
function scopeOf(node, ancestors) {
  if (node.type.endsWith("Expression")) return node;
  const kinds = ancestors.at(-1).kind === "var" ? /Function|^(StaticBlock|Program)$/ : /^(Block|For|SwitchStatement|StaticBlock|Program)/;
  const scope = ancestors.findLast(({ type }) => kinds.test(type));
  return scope.type.includes("Function") ? scope.body : { start: scope.discriminant?.end ?? scope.start, end: scope.end };
}

/** @param {Node} program */
export function analyse(program) {
  /** @type {Set<string>} */
  const imported = new Set(program.body.flatMap((/** @type {Node} */ node) => (node.type === "ImportDeclaration" ? node.specifiers.map((/** @type {Node} */ one) => one.local.name) : [])));
  /** The declarations that hide an import. @type {{ name: string, scope: Node }[]} */
  const hidden = [];
  /** @type {Node[]} */
  const ancestors = [];
  const found = {
    /** @type {{ specifier: string, kind: ImportKind, start: number, isEager: boolean, isInTry: boolean }[]} */
    imports: [],
    /** The uses of imported names. @type {{ node: Node, isCalled: boolean, isShorthand: boolean }[]} */
    references: [],
    /** `import.meta`, `import()`, and regular expressions that the engine cannot compile. @type {Node[]} */
    unsupported: [],
    /** Of variables and properties. A use of the module's path counts as `__filename`. @type {Set<string>} */
    names: new Set(),
    /** @type {Set<string>} */
    assigned: new Set(),
    /** @type {Set<number>} */
    statementStarts: new Set(),
    /** The names of classes and functions. @type {Set<string>} */
    definitions: new Set(),
    /** The strings that could be a module's name or its start, except the names of plain imports. @type {Set<string>} */
    paths: new Set(),
    /** The arguments of `require.resolve`. @type {string[]} */
    located: [],
    /** Strings with `\p{…}`. @type {string[]} */
    patterns: [],
    /** The calls of `RegExp` that may get one. @type {Node[]} */
    patternCalls: [],
    /** `new Function("name", "return import(name)")`, which hides the import from a compiler. @type {Node[]} */
    importFunctions: [],
    /** The calls of `eval` with a computed argument. @type {Node[]} */
    evaluated: [],
    hasComputedImport: false,
    hasDecorator: false,
    depth: 0,
    /** The functions that could be the key schedule of bcryptjs. @type {Node[]} */
    bcryptCandidates: [],
    needsIntl: false,
    hasTopLevelAwait: false,
  };

  /** @param {Node} node @param {Node} parent @param {string} key @param {boolean} isEager @param {boolean} isTopLevel */
  function visit(node, parent, key, isEager, isTopLevel) {
    const { type, start } = node;
    // Bundlers write this for a literal that their target lacks.
    const [pattern, flags] = node.callee?.name === "RegExp" && node.arguments.length === 2 ? node.arguments.map(literalText) : ["", ""];
    if (pattern && flags) node.regex = { pattern, flags };
    else if (/[uv]/.test(flags ?? "u")) found.patternCalls.push(node);
    found.needsIntl ||= usesIntl(node, parent, key);
    if (type === "Identifier") {
      found.names.add(node.name);
      if (node.name === "module" && (key === "arguments" || /^(filename|path)$/.test(parent.property?.name))) found.names.add("__filename");
      const isName = key === "label" || ((key === "key" || key === "property") && !parent.computed) || /^(Import\w*|Export)Specifier$|^ExportAll/.test(parent.type);
      if (!isName && imported.has(node.name)) found.references.push({ node, isCalled: key === "callee" || key === "tag", isShorthand: Boolean(parent.shorthand) });
      return;
    }
    const isRequire = type === "CallExpression" && /^_*require\d*$/.test((node.callee.property?.name === "resolve" ? node.callee.object : node.callee).name);
    const specifier = literalText(isRequire ? node.arguments[0] : node.source);
    if (specifier !== undefined) {
      const kind = isRequire ? "require-call" : type === "ImportExpression" ? "dynamic-import" : "import-statement";
      found.imports.push({ specifier, kind, start, isEager: isEager && kind !== "dynamic-import" && !node.callee?.property, isInTry: ancestors.some((one) => one.type === "TryStatement") });
    }
    if (specifier === undefined && (isRequire || type === "ImportExpression")) found.hasComputedImport = true;
    if (node.callee?.name === "eval" && node.callee.start === start && !node.optional && node.arguments.length === 1 && literalText(node.arguments[0]) === undefined) found.evaluated.push(node);
    // An alias of it may get any of the file's strings.
    if (node.object?.name === "require" && node.property.name === "resolve" && key !== "callee" && key !== "object" && key !== "argument") found.hasComputedImport = true;
    if (isImportFunction(node)) found.hasComputedImport = found.importFunctions.push(node) > 0;
    if (specifier !== undefined && isRequire && node.callee.property) found.located.push(specifier);
    const text = type === "TemplateElement" ? node.value.cooked : node.value;
    if (typeof text === "string" && PATH.test(text) && found.imports.at(-1)?.start !== parent.start) found.paths.add(text);
    if (typeof text === "string" && !parent.regex && /\\p\{/i.test(node.value.raw ?? text)) found.patterns.push(node.value.raw ?? text);
    if (node.id?.name && (/^(Class|Function)/.test(type) || /Class|Function/.test(node.init?.type))) found.definitions.add(node.id.name);
    if (type === "Decorator") found.hasDecorator = true;
    if (type === "ImportExpression" || node.meta?.name === "import" || hasUnicodeProperties(node)) found.unsupported.push(node);
    if (type === "FunctionDeclaration" && node.id && node.params.length === 5) found.bcryptCandidates.push(node);
    if (type === "ExpressionStatement") found.statementStarts.add(start);
    if (isTopLevel && (type === "AwaitExpression" || node.await)) found.hasTopLevelAwait = true;
    if (/^(AssignmentE|UpdateE|ForIn|ForOf)/.test(type)) for (const name of patternNames(node.left ?? node.argument)) found.assigned.add(name);
    if (imported.size > 0 && (node.id || node.param || node.params)) {
      for (const name of patternNames(node.id)) if (imported.has(name)) hidden.push({ name, scope: scopeOf(node, ancestors) });
      for (const name of [node.param, ...(node.params ?? [])].flatMap(patternNames)) if (imported.has(name)) hidden.push({ name, scope: node });
    }

    isEager &&= !CONDITIONAL.test(type);
    isTopLevel &&= !type.includes("Function");
    found.depth = Math.max(found.depth, ancestors.push(node));
    for (const name in node) {
      const value = node[name];
      if (Array.isArray(value)) {
        for (const child of value) if (child) visit(child, node, name, isEager, isTopLevel);
      } else if (value?.type) visit(value, node, name, isEager, isTopLevel);
    }
    ancestors.pop();
  }

  visit(program, undefined, "", true, true);
  found.references = found.references.filter(({ node }) => !hidden.some(({ name, scope }) => name === node.name && scope.start <= node.start && node.end <= scope.end));
  return found;
}
