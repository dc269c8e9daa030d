// `node:diagnostics_channel`. jco-std's omits a callback's result and stores, and passes a subscriber's error to the publisher.

import type { AsyncLocalStorage } from "node:async_hooks";
import { nextTick, requireFunction, uncaught } from "../tasks.ts";

type Callable = (this: unknown, ...args: unknown[]) => unknown;
type Name = string | symbol;
type Trace = { result?: unknown; error?: unknown };
type Phase = (typeof PHASES)[number];

const PHASES = ["start", "end", "asyncStart", "asyncEnd", "error"] as const;
const channels = new Map<Name, Channel>();

/** An observer's error must not change the observed call. */
function isolated(action: () => unknown): void {
  try {
    action();
  } catch (error) {
    nextTick(uncaught.exception, error);
  }
}

class Channel {
  readonly name: Name;
  readonly #stores = new Map<AsyncLocalStorage<unknown>, Callable>();
  #subscribers: Callable[] = [];

  constructor(name: Name) {
    channels.set((this.name = name), this);
  }

  get hasSubscribers(): boolean {
    return this.#subscribers.length + this.#stores.size > 0;
  }

  subscribe(subscriber: Callable): void {
    requireFunction(subscriber);
    this.#subscribers = [...this.#subscribers, subscriber];
  }

  unsubscribe(subscriber: Callable): boolean {
    const index = this.#subscribers.indexOf(subscriber);
    if (index >= 0) this.#subscribers = this.#subscribers.toSpliced(index, 1);
    return index >= 0;
  }

  bindStore(store: AsyncLocalStorage<unknown>, transform: Callable = (message) => message): void {
    this.#stores.set(store, transform);
  }

  unbindStore(store: AsyncLocalStorage<unknown>): boolean {
    return this.#stores.delete(store);
  }

  publish(message: unknown): void {
    for (const subscriber of this.#subscribers) isolated(() => subscriber(message, this.name));
  }

  runStores(message: unknown, callback: Callable, receiver?: unknown, ...args: unknown[]): unknown {
    let run = (): unknown => (this.publish(message), callback.apply(receiver, args));
    for (const [store, transform] of this.#stores) isolated(() => (run = store.run.bind(store, transform(message), run)));
    return run();
  }
}

function channel(name: Name): Channel {
  return channels.get(name) ?? new Channel(name);
}

function tracingChannel(given: string | Record<Phase, Channel>): object {
  const phases = Object.fromEntries(PHASES.map((phase) => [phase, typeof given === "string" ? channel(`tracing:${given}:${phase}`) : given[phase]])) as Record<Phase, Channel>;
  const { start, end, asyncStart, asyncEnd } = phases;
  const isObserved = (): boolean => start.hasSubscribers || end.hasSubscribers || asyncStart.hasSubscribers || asyncEnd.hasSubscribers || phases.error.hasSubscribers;
  const fail = (trace: Trace, error: unknown): void => phases.error.publish(Object.assign(trace, { error }));
  const observe = (trace: Trace, call: () => unknown): unknown => start.runStores(trace, () => {
    try {
      return call();
    } catch (error) {
      fail(trace, error);
      throw error;
    } finally {
      end.publish(trace);
    }
  });

  return {
    ...phases,
    get hasSubscribers(): boolean {
      return isObserved();
    },
    subscribe: (subscribers: Partial<Record<Phase, Callable>>): void => PHASES.forEach((phase) => subscribers[phase] && phases[phase].subscribe(subscribers[phase])),
    unsubscribe: (subscribers: Partial<Record<Phase, Callable>>): boolean => PHASES.map((phase) => !subscribers[phase] || phases[phase].unsubscribe(subscribers[phase])).every(Boolean),
    traceSync(call: Callable, trace: Trace = {}, receiver?: unknown, ...args: unknown[]): unknown {
      return isObserved() ? observe(trace, () => (trace.result = call.apply(receiver, args))) : call.apply(receiver, args);
    },
    tracePromise(call: Callable, trace: Trace = {}, receiver?: unknown, ...args: unknown[]): unknown {
      if (!isObserved()) return call.apply(receiver, args);
      const settle = (): void => (asyncStart.publish(trace), asyncEnd.publish(trace));
      return observe(trace, () => Promise.resolve(call.apply(receiver, args)).then(
        (result) => ((trace.result = result), settle(), result),
        (error: unknown) => (fail(trace, error), settle(), Promise.reject(error)),
      ));
    },
    traceCallback(call: Callable, position = -1, trace: Trace = {}, receiver?: unknown, ...args: unknown[]): unknown {
      if (!isObserved()) return call.apply(receiver, args);
      const callback = args.at(position) as Callable;
      requireFunction(callback);
      function report(this: unknown, ...results: unknown[]): unknown {
        if (results[0]) fail(trace, results[0]);
        else trace.result = results[1];
        return asyncStart.runStores(trace, () => {
          try {
            return callback.apply(this, results);
          } finally {
            asyncEnd.publish(trace);
          }
        });
      }
      return observe(trace, () => call.apply(receiver, args.with(position, report)));
    },
  };
}

export default {
  Channel,
  channel,
  tracingChannel,
  hasSubscribers: (name: Name): boolean => channels.get(name)?.hasSubscribers ?? false,
  subscribe: (name: Name, subscriber: Callable): void => channel(name).subscribe(subscriber),
  unsubscribe: (name: Name, subscriber: Callable): boolean => channel(name).unsubscribe(subscriber),
};
