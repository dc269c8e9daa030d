// What `node:fs` needs from a process.

import * as unix from "euston:files/unix@0.1.0";
import { build, needHost } from "../runtime/snapshot.ts";
import { type Callback, nextTick } from "./tasks.ts";
import { Immediate } from "./timers.ts";

export { unix };

export function user(): unix.Identity {
  needHost("the user's identity");
  return unix.user();
}

/** Reports a call's result in the next turn, so that a loop of asynchronous calls does not block timers and requests. */
export function later(callback: Callback, ...args: unknown[]): void {
  if (build.isRunning) nextTick(callback, ...args);
  else void new Immediate(callback, args);
}
