// Compiles a project that sets `emitDecoratorMetadata`. That needs the types of other files, which only TypeScript's compiler knows.

import { createRequire } from "node:module";
import { resolve } from "node:path";
import { BuildError } from "../report.mjs";

/** @typedef {(path: string) => { code: string, map: string } | undefined} Emit Nothing if the project does not ask for metadata. */

/** The project's version, unless that has no API. @param {(name: string) => Promise<any>} load @returns {Promise<typeof import("typescript-compiler-api")>} */
async function loadCompiler(load) {
  try {
    const own = createRequire(resolve("package.json"))("typescript");
    if (own.createProgram) return own;
  } catch {
    // It is not installed.
  }
  return (await load("typescript-compiler-api")).default;
}

/** @param {(name: string) => Promise<any>} load @returns {Promise<Emit>} */
export async function metadataCompiler(load) {
  const ts = await loadCompiler(load);
  /** By the path of tsconfig.json. @type {Map<string, import("typescript-compiler-api").Program>} */
  const programs = new Map();
  return (path) => {
    const [file, settings] = [resolve(path), ts.findConfigFile(resolve(path, ".."), ts.sys.fileExists)];
    if (!settings) return undefined;
    let program = programs.get(settings);
    if (!program?.getSourceFile(file)) {
      const { options, fileNames } = ts.parseJsonConfigFileContent(ts.readConfigFile(settings, ts.sys.readFile).config, ts.sys, resolve(settings, ".."));
      if (!options.emitDecoratorMetadata) return undefined;
      const disabled = ["noEmit", "noEmitOnError", "declaration", "declarationMap", "emitDeclarationOnly", "composite", "incremental", "inlineSourceMap"].map((name) => [name, false]);
      programs.set(settings, (program = ts.createProgram([...fileNames, file], { ...options, ...Object.fromEntries(disabled), sourceMap: true }, undefined, program)));
    }
    const [source, output] = [program.getSourceFile(file), { code: "", map: "" }];
    const [error] = program.getSyntacticDiagnostics(source);
    if (error) throw new BuildError(`${path}:${error.file.getLineAndCharacterOfPosition(error.start).line + 1}: ${ts.flattenDiagnosticMessageText(error.messageText, " ")}`);
    program.emit(source, (name, text) => void (output[name.endsWith(".map") ? "map" : "code"] = text));
    return output.map ? output : undefined;
  };
}
