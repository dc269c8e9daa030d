// Moves the modules of the project and its packages into a function. Each call gives new instances of them, so that a sandbox
// can discard those of the snapshot. The adapter's modules exist once.

/**
 * The function is last in the code, and `closeFactory` completes it.
 * @param {string} code The bundler's output, in which a comment with a module's path precedes its code.
 * @param {string[]} table An entry for each line, which moves with it.
 * @param {Map<string, boolean>} isMoved By the path of each module.
 * @param {number[][]} imports The start and end offsets of the import statements, which a function cannot have.
 */
export function openFactory(code, table, isMoved, imports) {
  /** @type {string[][]} */
  const outer = [];
  const inner = [["function eustonModules() { let eustonApplication;", ""]];
  let [isInner, offset] = [false, 0];
  for (const [index, line] of code.split("\n").entries()) {
    if (line.startsWith("// ")) isInner = isMoved.get(line.slice(3)) ?? isInner;
    const isImport = imports.some(([start, end]) => start <= offset && offset < end);
    (isInner && !isImport ? inner : outer).push([line, table[index] ?? ""]);
    offset += line.length + 1;
  }
  const all = [...outer, ...inner];
  return { code: all.map(([line]) => line).join("\n"), lines: all.map(([, entry]) => entry).join("\n") };
}

/** @param {string} code @param {string[]} [preload] The names of the bundler's functions that load the snapshot's packages. */
export function closeFactory(code, preload) {
  return `${code}\nreturn { ...eustonApplication, preload: ${preload ? `[${preload.join(", ")}]` : "undefined"} }; }\n`;
}
