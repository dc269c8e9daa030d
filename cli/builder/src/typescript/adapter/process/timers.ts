// Timers and immediates, and the count of handles that keep the process running.

import { currentContext } from "euston:engine";
import { now as clock } from "wasi:clocks/monotonic-clock@0.2.12";
import { build, needHost, noteUse } from "../runtime/snapshot.ts";
import { Deadlines } from "./deadlines.ts";
import { type Callback, requireFunction, runTask } from "./tasks.ts";

const DELAY_MAX = 2 ** 31 - 1;

const deadlines = new Deadlines<Timeout>();
/** The timers that the program knows by number. */
const numbered = new Map<number, Timeout>();
let immediates: Immediate[] = [];
let origin: bigint | undefined;
let lastNumber = 0;
let referenced = 0;

/** Milliseconds since the process started. */
export function now(): number {
  if (build.isRunning) return noteUse("the time"), 0;
  const time = clock();
  return Number(time - (origin ??= time)) / 1e6;
}

export function hasReferences(): boolean {
  return referenced > 0;
}

/** Keeps the process running while it is active and referenced. */
export class Handle {
  _isActive = false;
  _isReferenced = true;

  _update(isActive: boolean, isReferenced = this._isReferenced): this {
    referenced += +(isActive && isReferenced) - +(this._isActive && this._isReferenced);
    this._isActive = isActive;
    this._isReferenced = isReferenced;
    return this;
  }

  ref(): this {
    return this._update(this._isActive, true);
  }

  unref(): this {
    return this._update(this._isActive, false);
  }

  hasRef(): boolean {
    return this._isReferenced;
  }
}

abstract class Scheduled extends Handle {
  readonly _context = currentContext();
  readonly _args: unknown[] | undefined;
  /** Unset once it is cleared. */
  _callback: Callback | undefined;

  constructor(callback: Callback, args?: unknown[]) {
    super();
    requireFunction(callback);
    needHost("a timer");
    this._callback = callback;
    this._args = args;
  }

  /** Packages read this internal field of Node.js. */
  get _destroyed(): boolean {
    return !this._isActive;
  }

  close(): this {
    this._callback = undefined;
    return this._update(false);
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

export class Immediate extends Scheduled {
  constructor(callback: Callback, args?: unknown[]) {
    super(callback, args);
    immediates.push(this._update(true));
  }
}

export class Timeout extends Scheduled {
  due = 0;
  sequence = 0;
  position = -1;
  _number = 0;
  readonly _idleTimeout: number;
  readonly _repeat: boolean;

  constructor(callback: Callback, delay: unknown, args?: unknown[], repeats = false) {
    super(callback, args);
    const milliseconds = Math.trunc(Number(delay));
    this._idleTimeout = milliseconds >= 1 && milliseconds <= DELAY_MAX ? milliseconds : 1;
    this._repeat = repeats;
    this.refresh();
  }

  refresh(): this {
    if (this._callback) deadlines.set(this._update(true), now() + this._idleTimeout);
    return this;
  }

  _stop(): void {
    deadlines.delete(this._update(false));
    if (this._number) numbered.delete(this._number);
  }

  override close(): this {
    this._stop();
    return super.close();
  }

  [Symbol.toPrimitive](): number {
    this._number ||= ++lastNumber;
    if (this._isActive) numbered.set(this._number, this);
    return this._number;
  }
}

export function clear(timer: unknown): void {
  if (timer instanceof Scheduled) timer.close();
  else if (typeof timer === "number" || typeof timer === "string") numbered.get(Number(timer))?.close();
}

/** Resolves after the pending I/O. */
export function nextTurn(): Promise<void> {
  return new Promise((resume) => new Immediate(resume));
}

/** Milliseconds until a callback is due. */
export function nextDelay(): number {
  const timer = deadlines.first;
  return immediates.length > 0 ? 0 : timer ? Math.max(timer.due - now(), 0) : Infinity;
}

export function runTimers(): void {
  for (let timer = deadlines.first, time = timer ? now() : 0; timer && timer.due <= time; timer = deadlines.first) {
    if (timer._repeat) timer.refresh();
    else timer._stop();
    runTask(timer._context, timer._callback as Callback, timer, timer._args);
  }
}

export function runImmediates(): void {
  if (immediates.length === 0) return;
  const batch = immediates;
  immediates = [];
  for (const immediate of batch) if (immediate._callback) runTask(immediate._context, immediate._callback, immediate._update(false), immediate._args);
}
