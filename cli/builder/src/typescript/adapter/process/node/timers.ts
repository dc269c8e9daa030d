// `node:timers` and `node:timers/promises`.

import type { Callback } from "../tasks.ts";
import { clear, Immediate, Timeout } from "../timers.ts";

type Options = { signal?: AbortSignal; ref?: boolean };

const PROMISIFIED = Symbol.for("nodejs.util.promisify.custom");

function after<T>(schedule: (callback: () => void) => Timeout | Immediate, value: T, { signal, ref }: Options = {}): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = schedule(() => (signal?.removeEventListener("abort", abort), resolve(value)));
    const abort = (): void => (timer.close(), reject(Object.assign(new Error("The operation was aborted", { cause: signal?.reason }), { name: "AbortError", code: "ABORT_ERR" })));
    if (ref === false) timer.unref();
    if (signal?.aborted) abort();
    else signal?.addEventListener("abort", abort);
  });
}

const sleep = <T>(delay?: number, value?: T, options?: Options): Promise<T | undefined> => after((callback) => new Timeout(callback, delay), value, options);
const pause = <T>(value?: T, options?: Options): Promise<T | undefined> => after((callback) => new Immediate(callback), value, options);

async function* repeat<T>(delay = 1, value?: T, options?: Options): AsyncGenerator<T | undefined> {
  for (let due = performance.now() + delay; ; due += delay) yield await sleep(Math.ceil(due - performance.now()), value, options);
}

export const functions = {
  setTimeout: Object.assign((callback: Callback, delay?: number, ...args: unknown[]) => new Timeout(callback, delay, args), { [PROMISIFIED]: sleep }),
  setInterval: (callback: Callback, delay?: number, ...args: unknown[]) => new Timeout(callback, delay, args, true),
  setImmediate: Object.assign((callback: Callback, ...args: unknown[]) => new Immediate(callback, args), { [PROMISIFIED]: pause }),
  clearTimeout: clear,
  clearInterval: clear,
  clearImmediate: clear,
};

const scheduler = { wait: (delay: number, options?: Options) => sleep(delay, undefined, options), yield: () => pause() };

export default { ...functions, promises: { setTimeout: sleep, setImmediate: pause, setInterval: repeat, scheduler } };
