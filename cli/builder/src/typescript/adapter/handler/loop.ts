// The event loop. The engine's own loop cannot wait for a host resource, and runs one request's timers in the next request.

import { now as clock, subscribeDuration } from "wasi:clocks/monotonic-clock@0.2.12";
import { poll, type Pollable } from "wasi:io/poll@0.2.12";
import { build, needHost } from "../runtime/snapshot.ts";

/** Timers of the top level belong to the sandbox, and all others to their request. Between requests, nothing can begin. */
type Phase = "startup" | "request" | "between";

const engineTimeout = globalThis.setTimeout;
const resolved = Promise.resolve();
const waits = new Map<Pollable, () => void>();
const timers = new Map<number, Timer>();
const cleanups = new Set<() => void>();
let phase: Phase = "startup";
let origin: bigint | undefined;
let engineTasks = 0;
let lastTimer = 0;

/** Milliseconds since the sandbox first read the clock. */
export function now(): number {
  if (build.isRunning) return 0;
  const time = clock();
  return Number(time - (origin ??= time)) / 1e6;
}

export function logUncaught(error: unknown): void {
  console.error("Uncaught", error);
}

/** Calls a callback of the application, and logs its exception or rejection. */
export function guarded(callback: (...args: never[]) => unknown, ...args: unknown[]): void {
  try {
    const result = callback(...(args as never[]));
    if (result instanceof Promise) result.catch(logUncaught);
  } catch (error) {
    logUncaught(error);
  }
}

export function nextTick(callback: (...args: never[]) => unknown, ...args: unknown[]): void {
  void resolved.then(() => guarded(callback, ...args));
}

/** A timer with the methods of Node.js's `Timeout`. */
export class Timer {
  readonly id = ++lastTimer;
  readonly delay: number;
  readonly repeats: boolean;
  readonly run: () => void;
  readonly phase = phase;
  /** For the stack trace. */
  readonly origin = new Error();
  due = 0;
  isReferenced = true;

  constructor(run: () => void, delay: unknown, repeats: boolean) {
    this.run = run;
    this.delay = Math.max(Number(delay) || 0, repeats ? 1 : 0);
    this.repeats = repeats;
    this.refresh();
  }

  refresh(): this {
    this.due = now() + this.delay;
    if (phase !== "between") timers.set(this.id, this);
    return this;
  }

  ref(): this {
    this.isReferenced = true;
    return this;
  }

  unref(): this {
    this.isReferenced = false;
    return this;
  }

  hasRef(): boolean {
    return this.isReferenced;
  }

  [Symbol.toPrimitive](): number {
    return this.id;
  }
}

export function clearTimer(timer: unknown): void {
  timers.delete(Number(timer));
}

export function clearTimers(): void {
  timers.clear();
}

export function hasTimers(): boolean {
  return timers.size > 0;
}

/** Calls `resume` once the pollable is ready, and drops the pollable. The result cancels the wait. */
export function whenReady(pollable: Pollable, resume: () => void): () => void {
  waits.set(pollable, resume);
  return () => void (waits.delete(pollable) && pollable[Symbol.dispose]());
}

/** Keeps the loop from blocking while the engine works on a promise, as it does to read a Blob. */
export function engineTask<T>(task: Promise<T>): Promise<T> {
  engineTasks++;
  return task.finally(() => engineTasks--);
}

/** Guards the use of a resource that the end of the request releases. */
export function needRequest(what: string): void {
  needHost(what);
  if (phase === "between") throw new Error(`${what} is not available after the request has ended; pass the work to waitUntil`);
}

/** Runs `cleanup` at the end of the request, in reverse order. The result cancels that. */
export function atEnd(cleanup: () => void): () => void {
  cleanups.add(cleanup);
  return () => void cleanups.delete(cleanup);
}

export function beginRequest(): void {
  phase = "request";
}

/** Releases what the request still holds. Returns the timers that it would have waited for. */
export function endRequest(): Timer[] {
  phase = "between";
  if (cleanups.size > 0) for (const cleanup of [...cleanups].reverse()) guarded(cleanup);
  cleanups.clear();
  if (timers.size === 0) return [];
  const left = [...timers.values()].filter((timer) => timer.phase !== "startup");
  for (const timer of left) timers.delete(timer.id);
  return left.filter((timer) => timer.isReferenced);
}

/** Resolves when no promise callback is left to run. */
function turn(): Promise<void> {
  return new Promise((resume) => engineTimeout(resume, 0));
}

/** Waits for the next event and handles it. False if none can come before the deadline. */
function step(deadline: number, isAwaited: (timer: Timer) => boolean): boolean {
  let next: Timer | undefined;
  let hasWork = waits.size > 0 || engineTasks > 0;
  for (const timer of timers.values()) {
    if (!next || timer.due < next.due) next = timer;
    hasWork ||= timer.due <= deadline && isAwaited(timer);
  }
  if (!hasWork || now() > deadline) return false;

  const delay = engineTasks > 0 ? 0 : Math.max(Math.min(next?.due ?? Infinity, deadline) - now(), 0);
  if (waits.size > 0 || delay > 0) {
    const pollables = [...waits.keys()];
    const alarm = delay < Infinity ? subscribeDuration(BigInt(Math.ceil(delay * 1e6))) : undefined;
    const ready = poll(alarm ? [...pollables, alarm] : pollables);
    alarm?.[Symbol.dispose]();
    for (const index of ready) {
      const resume = waits.get(pollables[index]);
      if (!resume) continue;
      waits.delete(pollables[index]);
      pollables[index][Symbol.dispose]();
      resume();
    }
  }
  if (next && timers.has(next.id) && next.due <= now()) {
    if (next.repeats) next.refresh();
    else timers.delete(next.id);
    next.run();
  }
  return true;
}

/** Handles events until `isDone`. False if nothing is left that could make it true. */
export async function runUntil(isDone: () => boolean): Promise<boolean> {
  // An interval of the top level runs forever, so it cannot be what a request waits for.
  const isAwaited = (timer: Timer): boolean => timer.phase === phase || !timer.repeats;
  do {
    await turn();
    if (isDone()) return true;
  } while (step(Infinity, isAwaited));
  return false;
}

/** Handles the events that the request has left, for a limited time. Follows `runUntil`. */
export function drain(milliseconds: number): Promise<void> | undefined {
  if (waits.size === 0 && timers.size === 0 && engineTasks === 0) return undefined;
  const time = now();
  // The sandbox's timers run only here, or while a request waits.
  const isAwaited = (timer: Timer): boolean => (timer.phase === "startup" ? timer.due <= time : timer.isReferenced && !timer.repeats);
  return (async () => {
    while (step(time + milliseconds, isAwaited)) await turn();
  })();
}
