// AbortController and AbortSignal. The engine never frees a part of each of its own.

import { guarded } from "./tasks.ts";
import { Timeout } from "./timers.ts";

type Listener = ((event: Event) => unknown) | { handleEvent(event: Event): unknown };
type Options = boolean | { once?: boolean; signal?: AbortSignal } | null;

let abort: (signal: AbortSignal, reason: unknown) => void;

export class AbortSignal {
  onabort: ((event: Event) => unknown) | null = null;
  #reason: unknown;
  #listeners: Set<Listener> | undefined;

  static {
    Object.setPrototypeOf(this.prototype, EventTarget.prototype);
    abort = (signal, reason) => {
      if (signal.aborted) return;
      signal.#reason = reason === undefined ? new DOMException("This operation was aborted", "AbortError") : reason;
      signal.dispatchEvent(new Event("abort"));
      signal.#listeners = undefined;
    };
  }

  static abort(reason?: unknown): AbortSignal {
    const signal = new AbortSignal();
    abort(signal, reason);
    return signal;
  }

  static timeout(delay: number): AbortSignal {
    const signal = new AbortSignal();
    new Timeout(() => abort(signal, new DOMException("The operation was aborted due to timeout", "TimeoutError")), delay).unref();
    return signal;
  }

  static any(sources: Iterable<AbortSignal>): AbortSignal {
    const signal = new AbortSignal();
    for (const source of sources) {
      if (source.aborted) abort(signal, source.reason);
      source.addEventListener("abort", () => abort(signal, source.reason), { signal });
    }
    return signal;
  }

  get aborted(): boolean {
    return this.#reason !== undefined;
  }

  get reason(): unknown {
    return this.#reason;
  }

  throwIfAborted(): void {
    if (this.aborted) throw this.#reason;
  }

  addEventListener(type: string, listener: Listener | null, options?: Options): void {
    const until = typeof options === "object" ? options?.signal : undefined;
    if (type !== "abort" || !listener || this.aborted || until?.aborted) return;
    (this.#listeners ??= new Set()).add(listener);
    until?.addEventListener("abort", () => this.removeEventListener(type, listener));
  }

  removeEventListener(type: string, listener: Listener): void {
    if (type === "abort") this.#listeners?.delete(listener);
  }

  dispatchEvent(event: Event): boolean {
    if (event.type !== "abort") return true;
    Object.defineProperties(event, { target: { value: this, configurable: true }, currentTarget: { value: this, configurable: true } });
    guarded(() => this.onabort?.(event));
    for (const listener of this.#listeners ?? []) guarded(() => (typeof listener === "function" ? listener.call(this, event) : listener.handleEvent(event)));
    return true;
  }

  get [Symbol.toStringTag](): string {
    return "AbortSignal";
  }
}

export class AbortController {
  readonly signal = new AbortSignal();

  abort(reason?: unknown): void {
    abort(this.signal, reason);
  }
}

/** Lets the engine's EventTarget take these signals. */
export function acceptSignals(): void {
  const add = EventTarget.prototype.addEventListener;
  EventTarget.prototype.addEventListener = function (type, listener, options): void {
    if (typeof options !== "object" || !options?.signal) return add.call(this, type, listener, options);
    const { signal, ...rest } = options;
    if (signal.aborted) return;
    add.call(this, type, listener, rest);
    signal.addEventListener("abort", () => this.removeEventListener(type, listener, rest));
  };
}

// readable-stream keeps the classes that exist when it loads.
Object.assign(globalThis, { AbortController, AbortSignal });
