// Watches files by comparing their descriptions at intervals, because WASI does not report changes.

import { EventEmitter } from "node:events";
import { basename, resolve } from "node:path";
import { now } from "#mode/loop.ts";
import { AbortError, codedError } from "#std/errors/core.js";
import { validateBoolean, validateFunction, validateInteger, validateOneOf, validateUint32 } from "#std/internal/validation.js";
import type { Status } from "euston:files/unix@0.1.0";
import { notSupported } from "../missing.ts";
import { type Given, type Options, optionsOf, throwIfAborted } from "./descriptors.ts";
import { hasCode } from "./errors.ts";
import { at, type Path, textOf, working } from "./mounts.ts";
import { encoded, entriesOf } from "./paths.ts";
import { ScanBudget } from "./scan-budget.ts";
import { DEVICE, statusOf, toStats } from "./stats.ts";

type Listener = (...args: unknown[]) => unknown;
/** By the name that an event has. */
type Listing = Map<string, Status>;

const [S_IFMT, S_IFDIR] = [0o170000, 0o40000];
const ABSENT: Status = { ...DEVICE, links: 0n, mode: 0 };
const budget = new ScanBudget();

const isDirectory = ({ mode }: Status): boolean => (mode & S_IFMT) === S_IFDIR;
const differ = (a: Status, b: Status): boolean => a.inode !== b.inode || a.size !== b.size || a.mode !== b.mode || a.modified !== b.modified || a.changed !== b.changed;

/** A file can vanish at any step of a scan. */
function unlessGone<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (hasCode(error, "ENOENT", "ENOTDIR", "ELOOP", "EACCES")) return undefined;
    throw error;
  }
}

function statusAt(path: string, followsLink = true): Status {
  return at(path, "watch", (mount, relative) => statusOf(mount, relative, followsLink));
}

function list(path: string, isRecursive: boolean): Listing {
  const own = unlessGone(() => statusAt(path));
  const listing: Listing = new Map(own && [["", own]]);
  for (const [directory, status] of listing) {
    if (!isDirectory(status) || (directory && !isRecursive)) continue;
    for (const { name } of unlessGone(() => entriesOf(`${path}/${directory}`)) ?? []) {
      const child = directory ? `${directory}/${name}` : name;
      const found = unlessGone(() => statusAt(`${path}/${child}`, false));
      if (found) listing.set(child, found);
    }
  }
  return listing;
}

/** The events that Linux would have reported, without repetitions. */
function* changes(before: Listing, after: Listing): Generator<[type: string, name: string]> {
  for (const name of [...before.keys()].reverse()) if (!after.has(name)) yield ["rename", name];
  for (const [name, status] of after) {
    const old = before.get(name);
    const isNew = old?.inode !== status.inode;
    if (isNew) yield ["rename", name];
    if (!isDirectory(status) && (isNew ? status.size > 0n : differ(old, status))) yield ["change", name];
  }
}

abstract class Poller extends EventEmitter {
  #timer: NodeJS.Timeout | undefined;
  #isReferenced = true;

  protected abstract _poll(): void;

  protected get _isActive(): boolean {
    return this.#timer !== undefined;
  }

  protected _schedule(milliseconds: number): void {
    this.#timer = setTimeout(() => this._poll(), milliseconds);
    if (!this.#isReferenced) this.#timer.unref();
  }

  /** Emits the event unless it has already stopped. */
  protected _stop(event: string): void {
    if (!this.#timer) return;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    process.nextTick(() => this.emit(event));
  }

  ref(): this {
    return (this.#isReferenced = true), this.#timer?.ref(), this;
  }

  unref(): this {
    return (this.#isReferenced = false), this.#timer?.unref(), this;
  }
}

class FSWatcher extends Poller {
  readonly #path: string;
  readonly #options: Options;
  #listing: Listing = new Map();

  constructor(path: string, options: Options) {
    super();
    this.#path = resolve(working.directory, path);
    this.#options = { encoding: options.encoding, recursive: options.recursive };
    this.#scan();
  }

  #scan(): void {
    const start = now();
    this.#listing = list(this.#path, this.#options.recursive === true);
    this._schedule(budget.pauseAfter(this, now() - start));
  }

  protected _poll(): void {
    const before = this.#listing;
    try {
      this.#scan();
    } catch (error) {
      this.close();
      return void this.emit("error", error);
    }
    // Each has its own task, so that a listener's exception loses no other event.
    for (const [type, name] of changes(before, this.#listing)) process.nextTick(() => this._isActive && this.emit("change", type, encoded(name || basename(this.#path), this.#options)));
  }

  close(): void {
    budget.release(this);
    this._stop("close");
  }
}

class StatWatcher extends Poller {
  readonly #path: string;
  readonly #interval: number;
  readonly #isBigInt: unknown;
  /** The last one of the file while it existed. */
  #status: Status;
  #exists: boolean;

  constructor(path: string, interval: number, isBigInt: unknown) {
    super();
    [this.#path, this.#interval, this.#isBigInt] = [path, interval, isBigInt];
    this.#status = unlessGone(() => statusAt(path)) ?? ABSENT;
    this.#exists = this.#status !== ABSENT;
    this._schedule(interval);
    if (!this.#exists) process.nextTick(() => this.#report(ABSENT, ABSENT));
  }

  #report(current: Status, previous: Status): void {
    const stats = [current, previous].map((status) => toStats(status, this.#isBigInt));
    const zero = this.#isBigInt ? 0n : 0;
    for (const one of stats) if (one.mode === zero) Object.assign(one, { uid: zero, gid: zero, blksize: zero });
    if (this._isActive) this.emit("change", ...stats);
  }

  protected _poll(): void {
    this._schedule(this.#interval);
    const [previous, existed, status] = [this.#status, this.#exists, unlessGone(() => statusAt(this.#path))];
    [this.#status, this.#exists] = [status ?? previous, status !== undefined];
    if (existed !== this.#exists || differ(previous, this.#status)) this.#report(status ?? ABSENT, previous);
  }

  stop(): void {
    this._stop("stop");
  }
}

export function watch(path: Path, given?: Given | Listener, last?: Listener): FSWatcher {
  const [text, options, listener] = [textOf(path, "filename"), optionsOf(given as Given), typeof given === "function" ? given : last];
  for (const name of ["persistent", "recursive"]) validateBoolean(options[name] ?? false, `options.${name}`);
  if (options.ignore !== undefined) throw notSupported("the option ignore of fs.watch");
  try {
    statusAt(text);
  } catch (error) {
    throw Object.assign(error as Error, { filename: text });
  }
  const [watcher, { signal }] = [new FSWatcher(text, options), options];
  const close = (): void => watcher.close();
  if (options.persistent === false) watcher.unref();
  if (listener) watcher.on("change", listener);
  if (signal?.aborted) process.nextTick(close);
  signal?.addEventListener("abort", close);
  return watcher.once("close", () => signal?.removeEventListener("abort", close));
}

/** `fs.promises.watch` */
export async function* watchEvents(path: Path, given?: Given): AsyncGenerator<{ eventType: string; filename: unknown }> {
  const options = optionsOf(given);
  const { maxQueue = 2048, overflow = "ignore" } = options;
  validateInteger(maxQueue, "options.maxQueue");
  validateOneOf(overflow, "options.overflow", ["ignore", "error"]);
  throwIfAborted(options);
  const [watcher, queue] = [watch(path, options), [] as ({ eventType: string; filename: unknown } | Error)[]];
  let wake = (): void => {};
  const add = (item: (typeof queue)[number]): void => (queue.push(item), wake());
  watcher.on("error", add).on("close", () => add(new AbortError(undefined, { cause: options.signal?.reason })));
  watcher.on("change", (eventType: string, filename: unknown) => {
    if (queue.length < maxQueue) add({ eventType, filename });
    else if (overflow === "ignore") process.emitWarning("fs.watch maxQueue exceeded");
    else queue.splice(0, queue.length, codedError(new Error(`fs.watch() queued more than ${maxQueue} events`), "ERR_FS_WATCH_QUEUE_OVERFLOW"));
  });
  try {
    for (;;) {
      if (queue.length === 0) await new Promise<void>((done) => (wake = done));
      const item = queue.shift() as (typeof queue)[number];
      if (item instanceof Error) throw item;
      yield item;
    }
  } finally {
    watcher.close();
  }
}

const statWatchers = new Map<string, StatWatcher>();

export function watchFile(path: Path, given: Options | Listener, last?: Listener): StatWatcher {
  const full = resolve(working.directory, textOf(path));
  const [{ interval = 5007, persistent = true, bigint }, listener] = typeof given === "object" && given ? [given, last] : [{} as Options, given];
  validateFunction(listener, "listener");
  validateUint32(interval, "interval");
  const known = statWatchers.get(full);
  const watcher = known ?? new StatWatcher(full, interval, bigint);
  if (!known && !persistent) watcher.unref();
  statWatchers.set(full, watcher);
  return watcher.on("change", listener);
}

export function unwatchFile(path: Path, listener?: Listener): void {
  const full = resolve(working.directory, textOf(path));
  const watcher = statWatchers.get(full);
  if (typeof listener === "function") watcher?.off("change", listener);
  else watcher?.removeAllListeners("change");
  if (watcher?.listenerCount("change") !== 0) return;
  watcher.stop();
  statWatchers.delete(full);
}
