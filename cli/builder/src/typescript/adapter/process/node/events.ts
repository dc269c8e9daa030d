// `node:events`: the package events, with what Node.js has added since.

import { completeEvents } from "#std/events.js";
import type NodeEmitter from "node:events";
import { inspect } from "../../runtime/inspect.ts";

type Listener = (...args: unknown[]) => unknown;
type Emitter = NodeEmitter & { _events?: Record<string | symbol, Listener | Listener[] | undefined>; _eventsCount: number; [CAPTURES]?: boolean };
type Target = Pick<NodeEmitter, "on" | "removeListener" | "listeners"> | EventTarget;
type Options = { signal?: AbortSignal; close?: string[] };

const Base = require("events/events.js") as typeof NodeEmitter;
const CAPTURES = Symbol("kCapture");
const errorMonitor = Symbol("events.errorMonitor");
const captureRejectionSymbol = Symbol.for("nodejs.rejection");

function EventEmitter(this: Emitter, options?: { captureRejections?: boolean }): void {
  if (this._events === undefined || this._events === (Object.getPrototypeOf(this) as Emitter)._events) {
    this._events = Object.create(null) as Emitter["_events"];
    this._eventsCount = 0;
  }
  if (options?.captureRejections || EventEmitter.captureRejections) this[CAPTURES] = true;
}
EventEmitter.captureRejections = false;

function capture(emitter: Emitter, result: unknown, type: string | symbol, args: unknown[]): void {
  const handler = Reflect.get(emitter, captureRejectionSymbol) as Listener | undefined;
  const report = (error: unknown): void => {
    // A listener that rejects again would never end.
    emitter[CAPTURES] = false;
    try {
      emitter.emit("error", error);
    } finally {
      emitter[CAPTURES] = true;
    }
  };
  Promise.resolve(result).catch((error: unknown) => process.nextTick(() => (handler ? handler.call(emitter, error, type, ...args) : report(error))));
}

function throwUnhandled(context: unknown): never {
  throw context instanceof Error ? context : Object.assign(new Error(`Unhandled error. (${inspect(context)})`), { code: "ERR_UNHANDLED_ERROR", context });
}

function listenerCount(this: Emitter, type: string | symbol, listener?: Listener): number {
  const found = listener ? this.listeners(type).filter((one) => one === listener) : this._events?.[type];
  return typeof found === "function" ? 1 : (found?.length ?? 0);
}

function emit(this: Emitter, type: string | symbol, ...args: unknown[]): boolean {
  if (type === "error" && this._events?.[errorMonitor]) this.emit(errorMonitor, ...args);
  const found = this._events?.[type];
  if (found === undefined) return type === "error" && throwUnhandled(args[0]);
  const listeners = typeof found === "function" ? [found] : found.slice();
  for (let i = 0; i < listeners.length; i++) {
    const result = listeners[i].apply(this, args);
    if (result && this[CAPTURES]) capture(this, result, type, args);
  }
  return true;
}

/** The result removes the listeners. */
function subscribe(target: Target, listeners: [string, Listener][], fail: Listener, signal?: AbortSignal): () => void {
  const aborted = (): Error => Object.assign(new Error("The operation was aborted", { cause: signal?.reason }), { name: "AbortError", code: "ABORT_ERR" });
  if (signal?.aborted) throw aborted();
  const [add, remove] = "on" in target ? [target.on, target.removeListener] : [target.addEventListener, target.removeEventListener];
  if ("on" in target && listeners[0][0] !== "error") listeners.push(["error", fail]);
  for (const pair of listeners) Reflect.apply(add, target, pair);
  const onAbort = signal && addAbortListener(signal, () => fail(aborted()));
  return () => (onAbort?.[Symbol.dispose](), listeners.forEach((pair) => Reflect.apply(remove, target, pair)));
}

function addAbortListener(signal: AbortSignal, listener: () => void): Disposable {
  if (signal.aborted) queueMicrotask(listener);
  else signal.addEventListener("abort", listener, { once: true });
  return { [Symbol.dispose]: () => signal.removeEventListener("abort", listener) };
}

function once(target: Target, type: string, options?: Options): Promise<unknown[]> {
  return new Promise((resolve, reject) => {
    const stop = subscribe(target, [[type, (...args) => (stop(), resolve(args))]], (error) => (stop(), reject(error)), options?.signal);
  });
}

function on(target: Target, type: string, options?: Options): AsyncIterableIterator<unknown[]> {
  const [events, waiters, errors] = [[] as unknown[][], [] as (() => void)[], [] as unknown[]];
  let isDone = false;
  const end = (): void => ((isDone = true), stop(), waiters.splice(0).forEach((resume) => resume()));
  const listeners: [string, Listener][] = [[type, (...args) => (events.push(args), waiters.shift()?.())], ...(options?.close ?? []).map((name): [string, Listener] => [name, end])];
  const stop = subscribe(target, listeners, (error) => (errors.push(error), end()), options?.signal);
  async function next(): Promise<IteratorResult<unknown[]>> {
    if (events.length > 0) return { value: events.shift() as unknown[], done: false };
    if (errors.length > 0) throw errors.pop();
    return isDone ? { value: undefined, done: true } : new Promise((resolve) => waiters.push(() => resolve(next())));
  }
  const iterator = { next, return: async () => (end(), { value: undefined, done: true as const }), [Symbol.asyncIterator]: () => iterator };
  return iterator;
}

EventEmitter.prototype = Object.assign(Base.prototype, { constructor: EventEmitter, emit, listenerCount });
Object.defineProperties(EventEmitter, { name: { value: "EventEmitter" }, defaultMaxListeners: Object.getOwnPropertyDescriptor(Base, "defaultMaxListeners") as PropertyDescriptor });

export default Object.assign(EventEmitter, completeEvents({ EventEmitter } as never), {
  EventEmitter,
  addAbortListener,
  captureRejectionSymbol,
  errorMonitor,
  getEventListeners: (emitter: NodeEmitter, type: string) => emitter.listeners(type),
  on,
  once,
});
