// The event loop, with Node.js's phases: timers, I/O, immediates.

import { currentContext } from "euston:engine";
import { subscribe, wait, watch } from "euston:process/readiness@0.1.0";
import { enter } from "euston:process/server@0.1.0";
import { subscribeDuration } from "wasi:clocks/monotonic-clock@0.2.12";
import { poll, type Pollable } from "wasi:io/poll@0.2.12";
import { needHost } from "../runtime/snapshot.ts";
import type { Context } from "./context.ts";
import { charge } from "./memory.ts";
import { runTask, settle, uncaught } from "./tasks.ts";
import { Handle, hasReferences, nextDelay, runImmediates, runTimers } from "./timers.ts";
import { idle } from "./usage.ts";

export { guarded, nextTick } from "./tasks.ts";
export { now } from "./timers.ts";

/** Reports a waiting request. Exchanges have the tokens above it, and the adapter those below. */
export const ACCEPT_TOKEN = 0x2000_0000;
const TOKENS_AT_ONCE = 256;
/** An estimate for `charge`. */
const TURN_BYTES = 256;

export interface Source {
  readonly context: Context;
  onReady(): void;
}

/** By token. They do not keep the process running. */
export const sources = new Map<number, Source>();
/** The pollables that the host cannot watch: those of wasi:http and of standard input. */
const polled = new Map<Pollable, Source>();
const engineTimeout = globalThis.setTimeout;
/** Much cheaper than the monotonic clock, and its rounding errors cancel out. */
const wallClock = Date.now;
let tokensReady: Pollable | undefined;
let lastToken = 0;
let engineTasks = 0;
let traced = 0;

export function logUncaught(error: unknown): void {
  uncaught.exception(error);
}

/** Calls `resume` once the pollable is ready, and drops the pollable. The result cancels the wait. */
export function whenReady(pollable: Pollable, resume: () => void, handle = new Handle()): () => void {
  const stop = (): void => void (polled.delete(pollable) && (handle._update(false), pollable[Symbol.dispose]()));
  handle._update(true);
  polled.set(pollable, { context: currentContext(), onReady: () => (stop(), resume()) });
  return stop;
}

/** Owns the pollable of a socket, a stream of one, a name lookup or a signal. It costs nothing while it is idle. */
export class Watch {
  readonly #pollable: Pollable;
  readonly #token: number;

  constructor(pollable: Pollable, source: Source) {
    do lastToken = (lastToken + 1) % ACCEPT_TOKEN;
    while (sources.has(lastToken));
    this.#pollable = pollable;
    sources.set((this.#token = lastToken), source);
  }

  /** Asks for one report, which may be spurious. */
  arm(): void {
    watch(this.#pollable, this.#token);
  }

  close(): void {
    if (sources.delete(this.#token)) this.#pollable[Symbol.dispose]();
  }
}

/** Gives turns to the engine's own loop while it works on a promise, as it does to read a Blob. */
export function engineTask<T>(task: Promise<T>): Promise<T> {
  engineTasks++;
  return task.finally(() => engineTasks--);
}

/** Precedes a call that the host adds to the current request's trace. */
export function needRequest(what: string): void {
  needHost(what);
  const id = currentContext().request?.id ?? 0;
  if (id !== traced) enter((traced = id));
}

/** In a process, resources outlast the request that has opened them. */
export function atEnd(_cleanup: () => void): () => void {
  return () => {};
}

function dispatch(source: Source | undefined): void {
  if (source) runTask(source.context, source.onReady, source);
}

function noteWait(start: number): void {
  const elapsed = wallClock() - start;
  if (elapsed > 0) idle.milliseconds += elapsed;
}

function runInput(delay: number): void {
  let nanoseconds = delay === Infinity ? -1n : BigInt(Math.ceil(delay * 1e6));
  if (polled.size > 0) {
    const pollables = [...polled.keys(), (tokensReady ??= subscribe())];
    if (nanoseconds >= 0n) pollables.push(subscribeDuration(nanoseconds));
    const start = wallClock();
    const ready = poll(pollables);
    noteWait(start);
    if (nanoseconds >= 0n) pollables.pop()?.[Symbol.dispose]();
    for (let i = 0; i < ready.length; i++) dispatch(polled.get(pollables[ready[i]]));
    nanoseconds = 0n;
  }
  const start = wallClock();
  const tokens = wait(nanoseconds, TOKENS_AT_ONCE);
  noteWait(start);
  for (let i = 0; i < tokens.length; i++) dispatch(sources.get(tokens[i]));
}

export function hasWork(): boolean {
  return engineTasks > 0 || hasReferences();
}

/** `onEmpty` adds work or ends the process. */
export function runLoop(onEmpty: () => void): void {
  settle();
  do {
    while (!hasWork()) onEmpty();
    runTimers();
    runInput(engineTasks === 0 && hasReferences() ? nextDelay() : 0);
    runImmediates();
    charge(TURN_BYTES);
  } while (engineTasks === 0);
  engineTimeout(() => runLoop(onEmpty), 0);
}
