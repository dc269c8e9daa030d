// The component's export: starts the application, and runs each request to its end.

import "./globals.ts";
import type { IncomingRequest, ResponseOutparam } from "wasi:http/types@0.2.12";
import process from "../node/process.ts";
import { getArguments } from "wasi:cli/environment@0.2.12";
import { addVariables, containerVariables, resetVariables, wasUsedInBuild } from "../runtime/environment.ts";
import { current, Exchange, fromFetch, type Handler } from "./exchange.ts";
import { engineConsole } from "../runtime/globals.ts";
import { beginRequest, clearTimers, drain, endRequest, hasTimers, logUncaught, runUntil } from "./loop.ts";
import { checkpoint } from "../runtime/checkpoint.ts";
import { exportedApplication, NO_HANDLER } from "../runtime/application.ts";
import { absentFiles, build } from "../runtime/snapshot.ts";
import { formatFrames, framesOf } from "../runtime/stack.ts";

/** How long work that was not passed to `waitUntil` may continue after the response. */
const GRACE_MILLISECONDS = 1000;
/** The build has no event loop. It waits for this many rounds of promise callbacks. */
const BUILD_ROUNDS = 5000;

type Module = Record<string, unknown>;

interface Modules {
  load: () => Promise<Module>;
  /** The packages that are required by a computed name. */
  named: Record<string, () => unknown>;
  /** Functions that each load a package. If set, only these run during the build, and the application starts in each sandbox. */
  preload?: (() => unknown)[];
}

/** See build/handler/factory.mjs. */
declare function eustonModules(): Modules;

const rewind = checkpoint();
const startup: { load?: () => Promise<Module>; hasSettled?: boolean; failure?: { error: unknown } } = {};
let hasWarned = false;

function exportedHandler(module: Module): Handler | undefined {
  const app = exportedApplication(module);
  if (app && "fetch" in app) return fromFetch(app.fetch);
  app?.listen(0);
  // Some frameworks listen asynchronously.
  return current.handler;
}

function start(): void {
  const load = startup.load as () => Promise<Module>;
  startup.load = undefined;
  void load()
    .then((module) => (current.handler ??= exportedHandler(module)))
    .catch((error: unknown) => (startup.failure = { error }))
    .then(() => (startup.hasSettled = true));
}

/** Makes new instances of the project's and the packages' modules, without running them. */
function instantiate(): Modules["preload"] {
  const { load, named, preload } = eustonModules();
  const require = (name: string): unknown => {
    if (Object.hasOwn(named, name)) return named[name]();
    throw Object.assign(new Error(`Cannot find module '${name}', because the build bundles only modules with literal names`), { code: "MODULE_NOT_FOUND" });
  };
  Object.assign(globalThis, { require });
  startup.load = load;
  startup.hasSettled = false;
  return preload;
}

/** Runs during the build, and reports the outcome to it in a line of output. */
export async function prepare(): Promise<void> {
  const preload = instantiate();
  if (preload) {
    try {
      for (const loadPackage of preload) await loadPackage();
    } catch (error) {
      startup.failure = { error };
    }
  } else {
    start();
    for (let round = 0; round < BUILD_ROUNDS; round++) await undefined;
    if (!startup.failure && !(startup.hasSettled && current.handler)) {
      if (!startup.hasSettled || hasTimers()) build.uses.push({ what: "a timer", where: "" });
      else startup.failure = { error: NO_HANDLER };
    }
  }
  const error = startup.failure?.error;
  const failure = startup.failure && String(error instanceof Error ? error.stack : error);
  engineConsole.log(`euston-report:${JSON.stringify({ uses: build.uses, output: build.output, failure })}`);
  if (failure || build.uses.length > 0) throw new Error("the snapshot is discarded");
  build.output.length = 0;
}

/** Discards the snapshot's modules if the container has arguments, or a variable or file that they used and the build had not. */
function resume(): void {
  build.isRunning = false;
  const variables = containerVariables();
  const args = getArguments().slice(1);
  process.argv.push(...args);
  if (args.length > 0 || variables.some(([name]) => wasUsedInBuild(name)) || [...absentFiles.values()].some((exists) => exists())) {
    rewind();
    clearTimers();
    current.handler = undefined;
    resetVariables();
    instantiate();
  }
  process.env = addVariables(variables);
}

async function startInSandbox(): Promise<void> {
  start();
  await runUntil(() => Boolean(startup.failure || (startup.hasSettled && current.handler)));
  if (!current.handler) startup.failure ??= { error: NO_HANDLER };
}

function dispatch(exchange: Exchange): void {
  const fail = (error: unknown): void => {
    logUncaught(error);
    if (!exchange.hasEnded) exchange.fail();
  };
  try {
    const result = current.handler?.(exchange);
    if (result instanceof Promise) result.catch(fail);
  } catch (error) {
    fail(error);
  }
}

export const incomingHandler = {
  async handle(incoming: IncomingRequest, out: ResponseOutparam): Promise<void> {
    const exchange = (current.exchange = new Exchange(incoming, out));
    if (build.isRunning) {
      resume();
      if (startup.load) await startInSandbox();
    }
    if (startup.failure) {
      console.error("The application failed to start:", startup.failure.error);
      exchange.fail();
      // The node drops a sandbox that traps, so the next request starts the application anew.
      throw "the sandbox ends";
    }

    beginRequest();
    dispatch(exchange);
    if (!(await runUntil(() => exchange.hasEnded && exchange.background === 0))) {
      const what = exchange.hasEnded ? "a promise passed to waitUntil never settles" : "the response is never completed";
      console.error(`${exchange.method} ${exchange.path.split("?")[0]}: ${what}, because nothing is left to wait for`);
      if (!exchange.hasEnded) exchange.fail();
    }
    const draining = drain(GRACE_MILLISECONDS);
    if (draining) await draining;
    const left = endRequest()[0];
    exchange.release();
    current.exchange = undefined;
    if (left && !hasWarned) {
      hasWarned = true;
      console.warn(`A timer was cancelled at the end of its request. Clear it, or pass its work to waitUntil.${formatFrames(framesOf(left.origin))}`);
    }
  },
};
