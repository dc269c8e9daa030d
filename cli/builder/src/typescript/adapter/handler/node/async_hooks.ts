// `node:async_hooks`. The engine cannot follow a context through promises, but a sandbox serves one request at a time.

import hooks from "unenv/node/async_hooks";
import { atEnd } from "../loop.ts";

/** A store lasts until its callback's promise settles. Without a promise, the outermost one lasts for the request. */
class AsyncLocalStorage<T> {
  #store: T | undefined;

  getStore(): T | undefined {
    return this.#store;
  }

  enterWith(store: T | undefined): void {
    this.#store = store;
    atEnd(() => this.disable());
  }

  disable(): void {
    this.#store = undefined;
  }

  run<R>(store: T | undefined, callback: (...args: unknown[]) => R, ...args: unknown[]): R {
    const outer = this.#store;
    const restore = (): void => void (this.#store = outer);
    this.enterWith(store);
    let result: R | undefined;
    try {
      return (result = callback(...args));
    } finally {
      if (result instanceof Promise) result.then(restore, restore);
      else if (outer !== undefined) restore();
    }
  }

  exit<R>(callback: (...args: unknown[]) => R, ...args: unknown[]): R {
    return this.run(undefined, callback, ...args);
  }
}

export default { ...hooks, AsyncLocalStorage };
