// The globals of a process.

import { defineGlobals } from "../runtime/globals.ts";
import { memoryBytes } from "euston:engine";
import { standardInput } from "../node/fs.ts";
import { noteUse } from "../runtime/snapshot.ts";
import { AbortController, AbortSignal, acceptSignals } from "./abort.ts";
import { pathOf } from "./catalogue.ts";
import { exit, kill } from "./life.ts";
import { functions } from "./node/timers.ts";
import "./web-crypto.ts";
import { searchParamsOf, URLSearchParams } from "./search-params.ts";
import { settings } from "./settings.ts";
import { readAllInput, stderr, stdin, stdout } from "./stdio.ts";
import { type Callback, guarded, requireFunction } from "./tasks.ts";

const resolved = Promise.resolve();

defineGlobals({
  ...functions,
  AbortController,
  AbortSignal,
  URLSearchParams,
  queueMicrotask: (callback: Callback): void => (requireFunction(callback), void resolved.then(() => guarded(callback))),
});
acceptSignals();
Object.defineProperty(URL.prototype, "searchParams", {
  get(this: URL) {
    return searchParamsOf(this);
  },
});
// The container sets the value.
Object.defineProperty(performance, "timeOrigin", { get: () => (noteUse("the time"), 0), configurable: true });
// Drivers normalise a password before they log in.
Object.defineProperty(String.prototype, "normalize", {
  value(this: string): string {
    if (/[\u0080-\uffff]/.test(this)) throw new RangeError("String.normalize supports only ASCII, because the engine has no Unicode tables");
    return String(this);
  },
  writable: true,
  configurable: true,
});

/** The engine does not say how much of its memory is free. */
function memoryUsage(): NodeJS.MemoryUsage {
  const bytes = memoryBytes();
  return { rss: bytes, heapTotal: bytes, heapUsed: bytes, external: 0, arrayBuffers: 0 };
}

standardInput.readAll = readAllInput;
Object.assign(process, {
  argv: ["node", pathOf(settings.entry)],
  argv0: "node",
  exitCode: undefined,
  stdin,
  stdout,
  stderr,
  exit,
  kill,
  memoryUsage: Object.assign(memoryUsage, { rss: memoryBytes }),
  constrainedMemory: (): number => Number(process.env.EUSTON_MEMORY_LIMIT ?? 0),
  chdir(directory: string): void {
    if (!/^(\/app|\.)\/?$/.test(directory)) throw new Error(`process.chdir cannot leave /app for ${directory}`);
  },
});
