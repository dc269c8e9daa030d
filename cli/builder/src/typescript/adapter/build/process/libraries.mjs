// Chooses the packages' modules for the snapshot, and writes them as the engine's source files.

import { lineCount } from "./compile.mjs";
import { isFile } from "./graph.mjs";

/** @typedef {import("./graph.mjs").Graph} Graph */

/** Of modules that may never run. Compiled, they take several times as much, but spare a small server all parsing. */
const SPARE_BYTES_MAX = 2 << 20;
/** The parser needs many times a file's size, and the snapshot's memory never shrinks. */
const FILE_BYTES = 256 << 10;

/** @param {Graph} graph @param {string} id */
function eagerImports(graph, id) {
  return graph.unit(id).imports.filter(({ target, isEager }) => isEager && isFile(target)).map(({ target }) => target);
}

/**
 * The roots, all that they always import, and as many of the others as fit.
 * @param {Graph} graph @param {string[]} paths The candidates, nearest to the entry first. @param {string[]} roots
 */
export function chooseLibraries(graph, paths, roots) {
  const candidates = new Set(paths);
  const chosen = new Set(roots.filter((id) => candidates.has(id)));
  for (const id of chosen) for (const target of eagerImports(graph, id)) if (candidates.has(target)) chosen.add(target);
  let room = SPARE_BYTES_MAX;
  for (const id of paths) {
    const { bytes } = graph.unit(id);
    if (chosen.has(id) || bytes > room) continue;
    room -= bytes;
    chosen.add(id);
  }
  return [...chosen].sort();
}

/**
 * By name. libraries.js exports a `Library` of process/positions.ts for each module.
 * @param {Graph} graph @param {string[]} paths @param {boolean} compiles Otherwise the engine parses only the modules that it runs.
 */
export function libraryFiles(graph, paths, compiles) {
  /** @type {{ script: string, text: string, line: number }[]} */
  const files = [];
  for (const id of paths) {
    if ((files.at(-1)?.text.length ?? Infinity) > FILE_BYTES) files.push({ script: `libraries-${files.length}.js`, text: "", line: 2 });
    const [{ isStrict, isDeep }, text, file] = [graph.unit(id), graph.read(id).toString(), files[files.length - 1]];
    const [lines, code] = [text.slice(0, text.indexOf("\n")), text.slice(text.indexOf("\n") + 1)];
    const description = JSON.stringify({ id, script: file.script, line: file.line, lines, eager: eagerImports(graph, id), ...graph.describe(id) });
    // The engine compiles a module completely, but only as strict code.
    const entry = `${description.slice(0, -1)},code:${compiles && isStrict && !isDeep ? code : JSON.stringify(code)}},`;
    file.text += `${entry}\n`;
    file.line += lineCount(entry);
  }
  const index = `${files.map(({ script }, number) => `import part${number} from "./${script}";\n`).join("")}export default [${files.map((_, number) => `...part${number}`)}];\n`;
  return new Map([["libraries.js", index], ...files.map(({ script, text }) => /** @type {const} */ ([script, `export default [\n${text}];\n`]))]);
}
