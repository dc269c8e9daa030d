// Runs a callback, and then what Node.js runs before the next one: ticks, promises' callbacks and reports of rejections.

import { contextOfRejection, currentContext, enterContext, rejections, runJobs } from "euston:engine";
import { type Context, ROOT } from "./context.ts";

export type Callback = (...args: never[]) => unknown;

/** process/life.ts decides what they do. Each runs in the context of its error. */
export const uncaught = {
  exception: (error: unknown): void => console.error("Uncaught", error),
  rejection: (error: unknown, _promise: Promise<unknown>): void => console.error("Uncaught", error),
};

const NO_ARGUMENTS: unknown[] = [];
const then = Promise.prototype.then;
let ticks: { context: Context; callback: Callback; args: unknown[] }[] = [];

export function requireFunction(callback: unknown): void {
  if (typeof callback !== "function") throw Object.assign(new TypeError('The "callback" argument must be of type function'), { code: "ERR_INVALID_ARG_TYPE" });
}

export function nextTick(callback: Callback, ...args: unknown[]): void {
  if (typeof callback !== "function") requireFunction(callback);
  ticks.push({ context: currentContext(), callback, args });
}

function call(context: Context, callback: Callback, receiver: unknown, args: unknown[]): void {
  enterContext(context);
  try {
    callback.apply(receiver, args as never[]);
  } catch (error) {
    uncaught.exception(error);
  }
}

export function guarded(callback: Callback, ...args: unknown[]): void {
  call(currentContext(), callback, undefined, args);
}

export function settle(): void {
  for (;;) {
    while (ticks.length > 0) {
      const batch = ticks;
      ticks = [];
      for (let i = 0; i < batch.length; i++) call(batch[i].context, batch[i].callback, undefined, batch[i].args);
    }
    runJobs();
    if (ticks.length > 0) continue;
    if (rejections.size === 0) return enterContext(ROOT);
    for (const promise of rejections) {
      enterContext(contextOfRejection(promise));
      rejections.delete(promise);
      void then.call(promise, undefined, (error) => uncaught.rejection(error, promise));
    }
  }
}

/** Only the event loop calls this. */
export function runTask(context: Context, callback: Callback, receiver?: unknown, args = NO_ARGUMENTS): void {
  call(context, callback, receiver, args);
  settle();
}
