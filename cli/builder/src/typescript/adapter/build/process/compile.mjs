// Turns one source file into a function for process/modules.ts.

import { extname } from "node:path";
import { BuildError } from "../report.mjs";
import { describe, expandProperties, isOwn, LOADERS } from "../sources.mjs";
import { indirectImports } from "./computed.mjs";
import { linkModule } from "./esm.mjs";
import { bcryptEdits } from "./passwords.mjs";
import { propertyClasses } from "./properties.mjs";
import { analyse } from "./syntax.mjs";

/** @typedef {{ esbuild: typeof import("esbuild"), oxc: typeof import("oxc-parser"), rewritePattern: typeof import("regexpu-core").default, codec: typeof import("@jridgewell/sourcemap-codec"), metadata: () => Promise<import("./decorators.mjs").Emit> }} Tools */
/** @typedef {{ specifier: string, kind: import("./syntax.mjs").ImportKind, line: number, isEager: boolean, isInTry: boolean, members: string[] }} Import */
/**
 * @typedef {object} Compiled
 * @property {string} code A function expression.
 * @property {string} lines The source line of each of its lines, separated by commas. Empty if they are the same.
 * @property {{ length: number, start: string, edits: import("./esm.mjs").Edit[] }} [patch] See process/positions.ts. A JSON file needs no edits.
 * @property {"script" | "module" | "async"} format
 * @property {boolean} isStrict
 * @property {Import[]} imports
 * @property {string[]} [exported] The exports of an ES module, if they are known.
 * @property {boolean} [readsFiles] It refers to its own location.
 * @property {object} [classes] See process/patterns.ts.
 * @property {boolean} [isDeep] The engine's parser may refuse it, which must fail only its import.
 * @property {boolean} [usesTypes] Its code depends on the types of other files.
 * @property {string[]} [computed] The strings from which it may compute the name of an import.
 * @property {string[]} [located] Strings that may name a package whose files it reads.
 * @property {boolean} [needsIntl]
 * @property {boolean} [needsSockets]
 * @property {{ fetch: boolean, listen: boolean }} [startsServer] See process/catalogue.ts.
 */

const START = "(function(exports,require,module,__filename,__dirname,$euston){";
/** Of a syntax tree. The engine's limit is about 70 nested arrays, and more for other nodes. */
const DEPTH_MAX = 56;
const TEXT_FILES = [".html", ".txt", ".sql"];
/** A file needs sockets if it imports one of these modules, and has one of these names. Express imports `net` only for `isIP`. @type {Map<string, string[]>} */
const SOCKET_NAMES = new Map([
  ["net", ["connect", "createConnection"]],
  ["http", ["createConnection"]],
  ["https", ["createConnection", "ca", "cert", "rejectUnauthorized", "checkServerIdentity", "secureContext", "servername", "minVersion", "maxVersion", "lookup"]],
]);

/** Removes types and JSX. @param {string} path @param {string} text @param {Tools} tools @param {boolean} [keepNames] */
async function transpile(path, text, { esbuild, oxc, codec, metadata }, keepNames) {
  const loader = LOADERS[extname(path)] ?? "js";
  const options = /** @type {const} */ ({ keepNames, target: "es2023", sourcemap: "external", sourcesContent: false, legalComments: "none", logLevel: "silent" });
  const hasDecorator = loader === "ts" && isOwn(path) && /[\s(]@[\w$]/.test(` ${text}`) && analyse(oxc.parseSync(path, text).program).hasDecorator;
  const typed = hasDecorator ? (await metadata())(path) : undefined;
  const linesOf = (/** @type {string} */ map) => codec.decode(JSON.parse(map).mappings).map((segments) => (segments[0]?.[2] ?? -1) + 1);
  try {
    if (typed) {
      const [{ map, code }, first] = [await esbuild.transform(typed.code.slice(0, typed.code.lastIndexOf("//# sourceMappingURL=")), options), linesOf(typed.map)];
      return { text: code, lines: linesOf(map).map((line) => first[line - 1] ?? 0), usesTypes: true };
    }
    // Only a build reads tsconfig.json.
    const built = loader === "js" ? undefined : await esbuild.build({ ...options, entryPoints: [`./${path}`], absWorkingDir: process.cwd(), outfile: ".euston/module.js", write: false });
    const { map, code } = built ? { map: built.outputFiles[0].text, code: built.outputFiles[1].text } : await esbuild.transform(text, { ...options, sourcefile: path });
    return { text: code, lines: linesOf(map), usesTypes: false };
  } catch (error) {
    const { errors } = /** @type {import("esbuild").BuildFailure} */ (error);
    throw errors ? new BuildError(describe(errors[0])) : error;
  }
}

/** In order, and such that none adds or removes a line. @param {string} text @param {import("./esm.mjs").Edit[]} edits @returns {import("./esm.mjs").Edit[]} */
function keepingLines(text, edits) {
  return edits.sort((a, b) => a[0] - b[0] || a[1] - b[1]).map(([start, end, replacement]) => [start, end, replacement + "\n".repeat(lineCount(text.slice(start, end)) - 1)]);
}

/** @param {string} text @param {import("./esm.mjs").Edit[]} edits In order. */
function applyEdits(text, edits) {
  let [result, offset] = ["", 0];
  for (const [start, end, replacement] of edits) [result, offset] = [result + text.slice(offset, start) + replacement, end];
  return result + text.slice(offset);
}

/** As the engine counts them. @param {string} text */
export function lineCount(text) {
  return text.split(/\r\n|[\n\r\u2028\u2029]/).length;
}

/** @param {string} path @param {string} text @param {Tools} tools */
async function parse(path, text, tools) {
  const read = (/** @type {string} */ code) => {
    const parsed = tools.oxc.parseSync("module.mjs", code);
    const hasModuleSyntax = parsed.module.hasModuleSyntax;
    const { program, errors } = parsed.errors.length === 0 || hasModuleSyntax ? parsed : tools.oxc.parseSync("script.cjs", code, { sourceType: "script" });
    return { text: code, program, errors, hasModuleSyntax, found: analyse(program) };
  };
  const plain = (LOADERS[extname(path)] ?? "js") === "js" ? read(text) : undefined;
  const isUsable = plain && plain.errors.length === 0;
  // esbuild also finds the errors that need scopes, such as a repeated declaration.
  const transpiled = isUsable && !isOwn(path) ? undefined : await transpile(path, text, tools);
  let result = isUsable || !transpiled ? { .../** @type {ReturnType<typeof read>} */ (plain), lines: [], usesTypes: false } : { ...transpiled, ...read(transpiled.text) };
  // Keeping names costs a call for each function that is created, so only a file with a renamed one gets it.
  if (!isUsable && [...result.found.definitions].some((name) => !name.startsWith("__") && !text.includes(name))) {
    const named = await transpile(path, text, tools, true);
    result = { ...named, ...read(named.text) };
  }
  if (result.errors.length > 0 && result.program.body.length === 0) throw new BuildError(`${path}: ${result.errors[0].message}`);
  return result;
}

/** With `__dirname`, any string can be a relative path, and a listing can find any file. @param {ReturnType<typeof analyse>} found */
function computedNames({ paths, names }) {
  const named = [...paths].filter((path) => /\w/.test(path) || path === "./");
  const beside = names.has("__dirname") ? [...named.map((path) => `./${path}`), ...(names.has("readdirSync") ? ["./"] : [])] : [];
  return [...named.filter((path) => /^(\.\.?\/|[@\w])/.test(path)), ...beside];
}

/** @param {string} path Relative to the project. @param {string} source @param {boolean} isDeclaredModule By its name or its package.json. @param {Tools} tools @returns {Promise<Compiled>} */
export async function compile(path, source, isDeclaredModule, tools) {
  source = source.replace(/^\uFEFF/, "");
  if (path.endsWith(".json") || TEXT_FILES.includes(extname(path))) {
    const patch = path.endsWith(".json") ? { length: source.length, start: "", edits: [] } : undefined;
    return { patch, code: `${START}module.exports=${path.endsWith(".json") ? "JSON.parse" : ""}(${JSON.stringify(source)})})`, lines: "", format: "script", isStrict: true, imports: [], classes: propertyClasses([source]) };
  }
  const { text, program, lines, hasModuleSyntax, found, usesTypes } = await parse(path, source, tools);
  const isModule = hasModuleSyntax || found.hasTopLevelAwait || (isDeclaredModule && !found.names.has("exports"));
  const linked = isModule ? linkModule(program, found) : undefined;
  const edits = linked?.edits ?? [];
  if (program.hashbang) edits.push([0, program.hashbang.end, ""]);
  edits.push(...bcryptEdits(found.bcryptCandidates, text, path));
  for (const { type, start, end, regex } of found.unsupported) {
    if (type === "ImportExpression") edits.push([start, start + "import".length, "$euston.import"]);
    else edits.push([start, end, regex ? expandProperties(regex, tools.rewritePattern) : "$euston.meta"]);
  }
  for (const { arguments: [first, last] } of found.patternCalls) edits.push([first.start, first.start, "...$euston.pattern("], [last.end, last.end, ")"]);
  // The edits lie outside the argument, so that they enclose others.
  for (const { callee, end } of found.evaluated) edits.push([callee.start, callee.end, "eval($euston.code"], [end - 1, end, "))"]);
  for (const { start, end } of found.importFunctions) edits.push([start, end, "(name=>$euston.import(name))"]);

  const ordered = keepingLines(text, edits);
  const body = applyEdits(text, ordered);
  const lineAt = (/** @type {number} */ offset, line = lineCount(text.slice(0, offset))) => lines[line - 1] ?? line;
  for (const specifier of indirectImports(path)) found.imports.push({ specifier, kind: "dynamic-import", start: 0, isEager: false, isInTry: false });
  const modules = found.imports.map(({ specifier }) => specifier.replace(/^node:/, ""));
  return {
    code: linked ? `${START}"use strict";return ${found.hasTopLevelAwait ? "async " : ""}function*(){${linked.header}yield;${body}\n}})` : `${START}${body}\n})`,
    patch: linked || text !== source ? undefined : { length: text.length, start: START, edits: ordered },
    lines: lines.join(),
    format: found.hasTopLevelAwait ? "async" : isModule ? "module" : "script",
    isStrict: isModule || (/** @type {any} */ (program.body[0])?.directive === "use strict" && !found.names.has("await")),
    imports: found.imports.map(({ start, ...rest }) => ({ ...rest, line: isOwn(path) ? lineAt(start) : 0, members: isOwn(path) ? [...(linked?.used.get(rest.specifier) ?? [])] : [] })),
    exported: found.names.has("exports") ? undefined : linked?.exported,
    readsFiles: found.names.has("__dirname") || found.names.has("__filename") || found.unsupported.some(({ meta }) => meta),
    usesTypes,
    isDeep: found.depth > DEPTH_MAX,
    // A program may also evaluate the file's text, whose literals are not expanded.
    classes: propertyClasses([...found.patterns, ...found.unsupported.flatMap(({ regex }) => regex?.pattern ?? [])]),
    computed: found.hasComputedImport ? computedNames(found) : undefined,
    located: [...found.located, ...(isOwn(path) && text.includes("node_modules") ? [...found.paths].filter((one) => one.includes("node_modules/") || found.paths.has("node_modules")).map((one) => one.replace(/^.*node_modules\//, "")) : [])],
    startsServer: { fetch: modules.includes("@hono/node-server") || found.names.has("createServer"), listen: found.names.has("listen") },
    needsIntl: found.needsIntl,
    needsSockets: modules.some((name) => /^(tls|dns(\/promises)?)$/.test(name) || SOCKET_NAMES.get(name)?.some((one) => found.names.has(one))),
  };
}
