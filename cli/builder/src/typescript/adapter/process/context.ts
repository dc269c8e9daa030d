// What follows asynchronous work through promises, timers and callbacks.

import { currentContext, enterContext } from "euston:engine";

/** An incoming request, as the work that it has started sees it. */
export interface Origin {
  readonly id: number;
  readonly isReleased: boolean;
  /** Responds with 500, or interrupts a response that has begun. */
  fail(): void;
}

export interface Context {
  readonly request?: Origin;
  /** By AsyncLocalStorage. */
  readonly stores?: ReadonlyMap<object, unknown>;
  /** Owns database transactions in place of the request. */
  readonly task?: object;
}

export const ROOT: Context = {};

/** The current context with changes. During the build, that is an object with unrelated properties. */
export function derive(changes: Context): Context {
  const { request, stores, task } = currentContext();
  return { request, stores, task, ...changes };
}

export function runIn<T>(context: Context, action: () => T): T {
  const outer = currentContext();
  enterContext(context);
  try {
    return action();
  } finally {
    enterContext(outer);
  }
}
