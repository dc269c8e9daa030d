// `node:async_hooks`, on the engine's contexts.

import { currentContext, enterContext } from "euston:engine";
import { type Context, derive, runIn } from "../context.ts";

type Callable = (this: unknown, ...args: unknown[]) => unknown;

let lastId = 0;

class AsyncResource {
  readonly #context = currentContext();
  readonly #id = ++lastId;

  static bind(callback: Callable, _type?: string, receiver?: unknown): Callable {
    return new AsyncResource().bind(callback, receiver);
  }

  runInAsyncScope(callback: Callable, receiver?: unknown, ...args: unknown[]): unknown {
    return runIn(this.#context, () => callback.apply(receiver, args));
  }

  bind(callback: Callable, receiver?: unknown): Callable {
    const context = this.#context;
    const bound = function (this: unknown, ...args: unknown[]): unknown {
      return runIn(context, () => callback.apply(receiver ?? this, args));
    };
    return Object.defineProperty(bound, "length", { value: callback.length });
  }

  asyncId(): number {
    return this.#id;
  }

  emitDestroy(): this {
    return this;
  }
}

class AsyncLocalStorage<T> {
  /** `disable` replaces it. */
  #key = {};

  static bind(callback: Callable): Callable {
    return AsyncResource.bind(callback);
  }

  static snapshot(): Callable {
    return AsyncResource.bind((callback, ...args) => (callback as Callable)(...args));
  }

  #contextWith(store: T | undefined): Context {
    return derive({ stores: new Map(currentContext().stores).set(this.#key, store) });
  }

  getStore(): T | undefined {
    return currentContext().stores?.get(this.#key) as T | undefined;
  }

  enterWith(store: T): void {
    enterContext(this.#contextWith(store));
  }

  run(store: T | undefined, callback: Callable, ...args: unknown[]): unknown {
    return runIn(this.#contextWith(store), () => callback(...args));
  }

  exit(callback: Callable, ...args: unknown[]): unknown {
    return this.run(undefined, callback, ...args);
  }

  disable(): void {
    this.#key = {};
  }
}

/** A package that builds its own contexts on these would mix those of concurrent requests. */
function unsupported(name: string): () => never {
  return () => {
    throw new Error(`async_hooks.${name} is not supported; use AsyncLocalStorage`);
  };
}

export default {
  AsyncLocalStorage,
  AsyncResource,
  createHook: () => ({ enable: unsupported("createHook"), disable() {} }),
  ...Object.fromEntries(["executionAsyncId", "executionAsyncResource", "triggerAsyncId"].map((name) => [name, unsupported(name)])),
};
