// The globals that depend on the event loop.

import { defineGlobals } from "../runtime/globals.ts";
import { clearTimer, guarded, logUncaught, Timer } from "./loop.ts";

type Callback = (...args: unknown[]) => unknown;

function timer(callback: Callback, delay: unknown, args: unknown[], repeats: boolean): Timer {
  if (typeof callback !== "function") throw new TypeError("a timer's callback must be a function");
  return new Timer(() => guarded(callback, ...args), delay, repeats);
}

defineGlobals({
  setTimeout: (callback: Callback, delay?: number, ...args: unknown[]) => timer(callback, delay, args, false),
  setInterval: (callback: Callback, delay?: number, ...args: unknown[]) => timer(callback, delay, args, true),
  setImmediate: (callback: Callback, ...args: unknown[]) => timer(callback, 0, args, false),
  clearTimeout: clearTimer,
  clearInterval: clearTimer,
  clearImmediate: clearTimer,
  queueMicrotask: (callback: Callback) => process.nextTick(callback),
  /** The build wraps each call whose result the project discards, because the engine does not report unhandled rejections. */
  eustonDiscard: (result: unknown) => void (result instanceof Promise && result.catch(logUncaught)),
});

AbortSignal.timeout = (delay: number): AbortSignal => {
  const controller = new AbortController();
  timer(() => controller.abort(new DOMException("The operation timed out", "TimeoutError")), delay, [], false).unref();
  return controller.signal;
};

// The engine ignores their locale and options.
for (const [prototype, name, ownArguments] of [
  [Number.prototype, "toLocaleString", 0],
  [Date.prototype, "toLocaleString", 0],
  [Date.prototype, "toLocaleDateString", 0],
  [Date.prototype, "toLocaleTimeString", 0],
  [String.prototype, "localeCompare", 1],
] as const) {
  const method = Reflect.get(prototype, name) as (...args: unknown[]) => unknown;
  Reflect.set(prototype, name, function (this: unknown, ...args: unknown[]): unknown {
    if (args.length > ownArguments) {
      console.warn(`warning: ${name} ignores its locale and options in a handler; set mode = "process" under [sandbox] in euston.toml`);
      Reflect.set(prototype, name, method);
    }
    return method.apply(this, args);
  });
}
