// The compiled form of modules, and how positions in it map to source files.

/** What an import resolves to: a module's ID, the name of a built-in module, or `!` and the reason why there is none. */
export type Target = string;

/** That of an ES module returns a generator function, which yields between linking and evaluation. */
export type Factory = (exports: unknown, require: unknown, module: unknown, filename: string, dirname: string, linker: unknown) => unknown;

export interface Description {
  /** CommonJS, an ES module, or one with a top-level `await`. */
  format: "script" | "module" | "async";
  /** Whether Node.js takes it as an ES module, so that its default imports ignore `__esModule`. */
  isDeclaredModule: boolean;
  /** By specifier. */
  required: Record<string, Target>;
  imported: Record<string, Target>;
}

/** What turns a CommonJS file of this length into its module: pairs of offsets, and the text that replaces the part between them. */
export interface Patch {
  length: number;
  start: string;
  edits: [number, number, string][];
}

export const NO_IMPORTS: Description = { format: "script", isDeclaredModule: false, required: {}, imported: {} };

interface Library extends Description {
  id: string;
  /** The engine's source file that has it, and where it starts there. */
  script: string;
  line: number;
  lines: string;
  /** The modules that it always imports. */
  eager: string[];
  code: Factory | string;
}

declare const eustonLibraries: Library[];

/** The packages' modules in the snapshot. */
export const libraries = new Map(eustonLibraries.map((library) => [library.id, library]));
/** For each module, the source line of each compiled line, separated by commas. Empty if they are the same. */
export const lineTables = new Map(eustonLibraries.map(({ id, lines }) => [id, lines]));
const byScript = Map.groupBy(eustonLibraries, ({ script }) => script);

/** The adapter's code has no file. */
export function locate(script: string, line: number, _column: number): { file?: string; line?: number } | undefined {
  if (script === "app.js") return {};
  const library = script.startsWith("module:") ? undefined : byScript.get(script.slice(script.lastIndexOf("/") + 1))?.findLast((one) => one.line <= line);
  if (!library && !script.startsWith("module:")) return undefined;
  const [file, compiled] = library ? [library.id, line - library.line + 1] : [decodeURI(script.slice("module:".length)), line];
  const table = lineTables.get(file);
  return { file, line: table ? Number(table.split(",", compiled).at(-1)) : compiled };
}
