// What the process knows about its place in the container, and about its use of time.

import { build, noteUse } from "../runtime/snapshot.ts";

/** The milliseconds that the event loop has waited. */
export const idle = { milliseconds: 0 };

/** Among the sandboxes of the container, from 0. */
export function workerIndex(): number {
  if (build.isRunning) return noteUse("the process ID"), 0;
  return Number(process.env.EUSTON_WORKER_INDEX) || 0;
}

/** Without a limit of the container, that of a 32-bit memory applies. */
export function memoryLimit(): number {
  return Number(process.env.EUSTON_MEMORY_LIMIT) || 2 ** 32;
}

let active = 0;

/** The time outside the event loop's waits. WASI has no clock for CPU time. */
export function activeMilliseconds(): number {
  return (active = Math.max(active, performance.now() - idle.milliseconds));
}
