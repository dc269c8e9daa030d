// The component's export: runs the container's command until the process exits.

import "./globals.ts";
import { currentContext, enterContext } from "euston:engine";
import { resolve } from "node:path";
import { getArguments } from "wasi:cli/environment@0.2.12";
import { working } from "../node/fs/mounts.ts";
import { exportedApplication, NO_HANDLER } from "../runtime/application.ts";
import { addVariables, containerVariables } from "../runtime/environment.ts";
import { defineGlobals, engineConsole } from "../runtime/globals.ts";
import { build } from "../runtime/snapshot.ts";
import { evaluateScript, findByPath, names, pathOf } from "./catalogue.ts";
import { type Command, CommandError, interpret } from "./command.ts";
import { ROOT } from "./context.ts";
import { fromFetch, listen, serving } from "./exchange.ts";
import { isUtc, setTimeZone } from "./intl/local-time.ts";
import { setDefaultLocale } from "./intl/locales.ts";
import { exit, handleErrors, watchSignals } from "./life.ts";
import { hasWork, runLoop } from "./loop.ts";
import { clearFreeMemory, configureCollector } from "./memory.ts";
import { instantiate, loader, Module } from "./modules.ts";
import { findDeferred, preload } from "./preload.ts";
import { settings } from "./settings.ts";
import { detectTerminal } from "./stdio.ts";
import { runTask, uncaught } from "./tasks.ts";
import { Immediate, now, Timeout } from "./timers.ts";

/** The exit codes of a shell and of Node.js. */
const [NOT_FOUND, UNSETTLED_AWAIT] = [127, 13];
const SLOW_START_MILLISECONDS = 10_000;
/** Evaluated in every snapshot. */
const COMMON_MODULES = [..."async_hooks buffer crypto events fs fs/promises http https os path stream url util".split(" ").map((name) => `node:${name}`), "adapter:euston"];

let resumeModules: (isExpected: boolean) => void;
let isEvaluated = false;
/** Whether the container is meant to serve requests. */
let isService = false;

/** Runs during the build. */
export function prepare(builtins: typeof loader.builtins): void {
  const engineContext = currentContext();
  enterContext(ROOT);
  configureCollector();
  loader.builtins = builtins;
  for (const id of COMMON_MODULES) {
    const module = instantiate(id);
    void module.evaluate();
    module.namespace();
  }
  if (!settings.deferred) {
    engineConsole.log(`euston-report:${JSON.stringify(findDeferred())}`);
    throw new Error("the snapshot is discarded");
  }
  resumeModules = preload(settings.deferred);
  clearFreeMemory();
  enterContext(engineContext);
}

function readCommand(args: string[]): Command {
  try {
    return interpret(args, { ...names(), entry: settings.entry, warn: console.warn, find: (path) => findByPath(resolve("/app", path)) });
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    console.error(error.message);
    return exit(NOT_FOUND);
  }
}

/** The ID of a module without a file, whose imports start in the working directory. */
function inWorkingDirectory(name: string): string {
  return `${working.directory}/${name}`.slice("/app/".length);
}

function runCode(code: string, prints: boolean): void {
  const { commonJs } = new Module(inWorkingDirectory("[eval]"));
  defineGlobals({ require: commonJs.require, module: commonJs, exports: commonJs.exports });
  const result = evaluateScript(code, "[eval]");
  if (prints) console.log(result);
  isEvaluated = true;
}

function serveExport(module: Module): void {
  const app = exportedApplication(module.namespace());
  if (!app || serving.hasListened) return;
  // A program that listens once it has connected to its database must not get requests before.
  if (hasWork() && names().startsServer["fetch" in app ? "fetch" : "listen"]) {
    const warn = (): unknown => serving.hasListened || console.warn(`${settings.entry} exports an application, but the project's code that starts a server has not run yet`);
    new Timeout(warn, SLOW_START_MILLISECONDS).unref();
  } else if ("fetch" in app) listen(fromFetch(app.fetch), Number((module.namespace().default as { port?: unknown } | undefined)?.port));
  else app.listen(0);
}

function runFile(id: string): void {
  const module = instantiate(id);
  const finish = (): void => {
    isEvaluated = true;
    if (isService && !serving.hasListened) void new Immediate(serveExport, [module]);
  };
  // Node.js evaluates an ES module in a promise's callback, which decides the order of ticks.
  if (module.description.format !== "script") return void Promise.resolve().then(() => module.evaluate()).then(finish, failStart);
  void module.evaluate();
  finish();
}

function failStart(error: unknown): void {
  isEvaluated = true;
  uncaught.exception(error);
}

function start(): void {
  const words = getArguments().slice(1);
  const { program, args, preloads, variables, defaults = {}, directory } = readCommand(words);
  if (directory !== undefined) working.directory = resolve("/app", directory);
  const environment = addVariables([...Object.entries(defaults), ...containerVariables(), ...variables]);
  const isEntry = "id" in program && program.id === settings.entry;
  isService = isEntry && settings.hasServer && (args.length === 0 || args.length === words.length);
  setDefaultLocale(environment);
  resumeModules(!detectTerminal() && isEntry && args.length === 0 && working.directory === settings.directory && isUtc(environment.TZ));
  setTimeZone(environment.TZ);
  process.env = new Proxy(environment, {
    set: (target, name, value) => (name === "TZ" && setTimeZone(String(value)), Reflect.set(target, name, String(value))),
    deleteProperty: (target, name) => (name === "TZ" && setTimeZone(), Reflect.deleteProperty(target, name)),
  });
  process.argv.splice(1, 1, ...("id" in program ? [pathOf((loader.mainId = program.id))] : []), ...args);
  watchSignals();

  const runProgram = (): void => ("id" in program ? runFile(program.id) : runCode(program.code, program.prints));
  try {
    if (preloads.length === 0) runProgram();
    else preloads.reduce<Promise<unknown>>((last, name) => last.then(() => new Module(inWorkingDirectory("[preload]")).import(name)), Promise.resolve()).then(runProgram).catch(failStart);
  } catch (error) {
    failStart(error);
  }
}

function onEmpty(): void {
  runTask(ROOT, () => process.emit("beforeExit", Number(process.exitCode ?? 0)));
  if (hasWork()) return;
  if (!isEvaluated) {
    console.error("Warning: Detected unsettled top-level await");
    process.exitCode ??= UNSETTLED_AWAIT;
  } else if (isService && !serving.hasListened && !process.exitCode) {
    console.error(`${settings.entry}: ${NO_HANDLER}. If it serves nothing, set \`worker = true\` in euston.toml`);
    process.exitCode = 1;
  }
  exit();
}

export const run = {
  run(): Promise<never> {
    build.isRunning = false;
    Object.defineProperty(performance, "timeOrigin", { value: Date.now() - now() });
    handleErrors();
    runTask(ROOT, start);
    runLoop(onEmpty);
    return new Promise(() => {});
  },
};
