// `node:vm`, for code that runs in the program's own context.

import { missingMembers, notSupported } from "../../node/missing.ts";
import { evaluateScript } from "../catalogue.ts";

type Options = { filename?: string; [name: string]: unknown } | string;

const ONE_CONTEXT = "the engine has one global object";

function check(options?: Options): void {
  const unsupported = ["timeout", "breakOnSigint", "parsingContext", "contextExtensions"].find((name) => typeof options === "object" && options?.[name]);
  if (unsupported) throw notSupported(`the option ${unsupported} of node:vm`);
}

function runInThisContext(code: string, options?: Options): unknown {
  check(options);
  return evaluateScript(code, (typeof options === "string" ? options : options?.filename) ?? "evalmachine");
}

function compileFunction(code: string, parameters: string[] = [], options?: Options): unknown {
  check(options);
  return new Function(...parameters, code);
}

class Script {
  readonly runInThisContext: (options?: Options) => unknown;

  constructor(code: string, options?: Options) {
    // Reports syntax errors.
    compileFunction(code);
    this.runInThisContext = (more) => (check(more), runInThisContext(code, options));
  }
}
Object.assign(Script.prototype, missingMembers("vm.Script", "runInContext runInNewContext", ONE_CONTEXT));

export default { ...missingMembers("vm", "createContext runInContext runInNewContext", ONE_CONTEXT), Script, compileFunction, runInThisContext, isContext: () => false };
