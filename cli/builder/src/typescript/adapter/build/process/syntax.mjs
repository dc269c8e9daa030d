// Finds what a module's syntax tree imports, declares and refers to.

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

/** @param {Node} program */
export function analyse(program) {
  /** @type {Set<string>} */
  const imported = new Set(program.body.flatMap((/** @type {Node} */ node) => (node.type === "ImportDeclaration" ? node.specifiers.map((/** @type {Node} */ one) => one.local.name) : [])));
  const found = {
    /** @type {{ specifier: string, kind: ImportKind, start: number, isEager: boolean }[]} */
    imports: [],
    /** The uses of imported names. @type {{ node: Node, isCalled: boolean, isShorthand: boolean }[]} */
    references: [],
    /** `import.meta`, `import()`, and regular expressions that the engine cannot compile. @type {Node[]} */
    unsupported: [],
    /** Of variables and properties. @type {Set<string>} */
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
    hasComputedImport: false,
    hasDecorator: false,
    hidesImport: false,
    hasTopLevelAwait: false,
  };

  /** @param {Node} node @param {Node} parent @param {string} key @param {boolean} isEager @param {boolean} isTopLevel */
  function visit(node, parent, key, isEager, isTopLevel) {
    const { type, start } = node;
    // Bundlers write this for a literal that their target lacks.
    if (node.callee?.name === "RegExp" && node.arguments.length === 2 && node.arguments.every(literalText)) node.regex = { pattern: literalText(node.arguments[0]), flags: literalText(node.arguments[1]) };
    if (type === "Identifier") {
      found.names.add(node.name);
      const isName = key === "label" || ((key === "key" || key === "property") && !parent.computed) || /^(Import\w*|Export)Specifier$|^ExportAll/.test(parent.type);
      if (!isName && imported.has(node.name)) found.references.push({ node, isCalled: key === "callee" || key === "tag", isShorthand: Boolean(parent.shorthand) });
      return;
    }
    const isRequire = type === "CallExpression" && /^_*require\d*$/.test((node.callee.property?.name === "resolve" ? node.callee.object : node.callee).name);
    const specifier = literalText(isRequire ? node.arguments[0] : node.source);
    if (specifier !== undefined) {
      const kind = isRequire ? "require-call" : type === "ImportExpression" ? "dynamic-import" : "import-statement";
      found.imports.push({ specifier, kind, start, isEager: isEager && kind !== "dynamic-import" && !node.callee?.property });
    }
    if (specifier === undefined && (isRequire || type === "ImportExpression")) found.hasComputedImport = true;
    if (specifier !== undefined && isRequire && node.callee.property) found.located.push(specifier);
    const text = type === "TemplateElement" ? node.value.cooked : node.value;
    if (typeof text === "string" && PATH.test(text) && found.imports.at(-1)?.start !== parent.start) found.paths.add(text);
    if (node.id?.name && (/^(Class|Function)/.test(type) || /Class|Function/.test(node.init?.type))) found.definitions.add(node.id.name);
    if (type === "Decorator") found.hasDecorator = true;
    if (type === "ImportExpression" || node.meta?.name === "import" || hasUnicodeProperties(node)) found.unsupported.push(node);
    if (type === "ExpressionStatement") found.statementStarts.add(start);
    if (isTopLevel && (type === "AwaitExpression" || node.await)) found.hasTopLevelAwait = true;
    if (/^(AssignmentE|UpdateE|ForIn|ForOf)/.test(type)) for (const name of patternNames(node.left ?? node.argument)) found.assigned.add(name);
    if (imported.size > 0) found.hidesImport ||= [node.id, node.param, ...(node.params ?? [])].flatMap(patternNames).some((name) => imported.has(name));

    isEager &&= !CONDITIONAL.test(type);
    isTopLevel &&= !type.includes("Function");
    for (const name in node) {
      const value = node[name];
      if (Array.isArray(value)) {
        for (const child of value) if (child) visit(child, node, name, isEager, isTopLevel);
      } else if (value?.type) visit(value, node, name, isEager, isTopLevel);
    }
  }

  visit(program, undefined, "", true, true);
  return found;
}
