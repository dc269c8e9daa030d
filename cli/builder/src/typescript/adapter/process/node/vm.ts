// `node:vm`. Its contexts do not isolate; see process/vm/context.ts.

import { invalidArgType } from "#std/errors/core.js";
import { validateBoolean, validateObject, validateString, validateStringArray } from "#std/internal/validation.js";
import { missingMembers, notSupported } from "../../node/missing.ts";
import { evaluateScript, withName, withProperties } from "../catalogue.ts";
import { Context } from "../vm/context.ts";

type Settings = { filename?: string; parsingContext?: object; codeGeneration?: { strings?: boolean }; contextCodeGeneration?: { strings?: boolean }; [name: string]: unknown };
type Options = Settings | string;

const UNSUPPORTED = ["timeout", "breakOnSigint", "microtaskMode", "contextExtensions"];
const constants = Object.freeze({ DONT_CONTEXTIFY: Symbol("vm_context_no_contextify"), USE_MAIN_CONTEXT_DEFAULT_LOADER: Symbol("vm_dynamic_import_main_context_default") });
const contexts = new WeakMap<object, Context>();

function settingsOf(options: Options = {}): Settings {
  if (typeof options === "string") return { filename: options };
  validateObject(options, "options");
  if (options.filename !== undefined) validateString(options.filename, "options.filename");
  const unsupported = UNSUPPORTED.find((name) => options[name] && (options[name] as unknown[]).length !== 0);
  if (unsupported) throw notSupported(`the option ${unsupported} of node:vm`);
  return options;
}

const nameOf = (options?: Options): string => settingsOf(options).filename ?? "evalmachine.<anonymous>";

function isContext(object: object): boolean {
  validateObject(object, "object", { allowArray: true });
  return contexts.has(object);
}

function contextOf(object: object): Context {
  if (!isContext(object)) throw invalidArgType("contextifiedObject", "vm.Context", object);
  return contexts.get(object) as Context;
}

function createContext(given: object | symbol = {}, options: Settings = {}): object {
  const object = given === constants.DONT_CONTEXTIFY ? {} : (given as object);
  if (isContext(object)) return object;
  validateObject(options, "options");
  const { strings = true } = settingsOf(options).codeGeneration ?? {};
  validateBoolean(strings, "options.codeGeneration.strings");
  const context = new Context(object, strings);
  const result = given === object ? object : (context.run("globalThis") as object);
  contexts.set(result, context);
  return result;
}

function newContext(object?: object, options?: Options): object {
  return createContext(object, { codeGeneration: settingsOf(options).contextCodeGeneration });
}

const runInThisContext = (code: string, options?: Options): unknown => evaluateScript(withProperties(`${code}`), nameOf(options));
const runInContext = (code: string, object: object, options?: Options): unknown => contextOf(object).run(withName(withProperties(`${code}`), nameOf(options)));
const runInNewContext = (code: string, object?: object, options?: Options): unknown => runInContext(code, newContext(object, options), options);

function compileFunction(code: string, parameters: string[] = [], options?: Settings): unknown {
  validateString(code, "code");
  validateStringArray(parameters, "params");
  const [{ parsingContext }, compiled] = [settingsOf(options), new Function(...parameters, withProperties(code))];
  return parsingContext ? runInContext(`(${compiled})`, parsingContext, options) : compiled;
}

class Script {
  readonly #code: string;
  readonly #name: string;

  constructor(code: string, options?: Options) {
    [this.#code, this.#name] = [`${code}`, nameOf(options)];
    // Reports syntax errors.
    compileFunction(this.#code.replace(/^#!/, "//"));
  }

  runInThisContext(options?: Settings): unknown {
    return settingsOf(options), runInThisContext(this.#code, this.#name);
  }

  runInContext(object: object, options?: Settings): unknown {
    return settingsOf(options), runInContext(this.#code, object, this.#name);
  }

  runInNewContext(object?: object, options?: Settings): unknown {
    return this.runInContext(newContext(object, options));
  }
}
Object.assign(Script.prototype, missingMembers("vm.Script", "createCachedData"));

const createScript = (code: string, options?: Options): Script => new Script(code, options);

export default { ...missingMembers("vm", "measureMemory"), Script, compileFunction, constants, createContext, createScript, isContext, runInContext, runInNewContext, runInThisContext };
