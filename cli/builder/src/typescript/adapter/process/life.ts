// How the process ends: exit codes, signals and uncaught errors.

import { currentContext } from "euston:engine";
import { stopping } from "euston:process/signals@0.1.0";
import { exitWithCode } from "wasi:cli/exit@0.2.12";
import { needHost } from "../runtime/snapshot.ts";
import { ROOT } from "./context.ts";
import { Watch } from "./loop.ts";
import { isatty } from "./stdio.ts";
import { uncaught } from "./tasks.ts";
import { Immediate } from "./timers.ts";

const SIGNALS: Record<string, number | undefined> = { SIGHUP: 1, SIGINT: 2, SIGQUIT: 3, SIGKILL: 9, SIGUSR1: 10, SIGUSR2: 12, SIGTERM: 15 };
/** Node.js's code for an exception in a listener of `uncaughtException`. */
const LISTENER_FAILED = 7;

let isExiting = false;
let termination: Watch | undefined;

function emit(event: string, ...args: unknown[]): boolean {
  return (process as NodeJS.EventEmitter).emit(event, ...args);
}

export function exit(code?: number | string | null): never {
  needHost("process.exit");
  process.exitCode = code ?? process.exitCode;
  if (!isExiting) {
    isExiting = true;
    try {
      emit("exit", Number(process.exitCode ?? 0));
    } catch (error) {
      console.error("Uncaught", error);
      process.exitCode ??= 1;
    }
  }
  const status = Number(process.exitCode ?? 0);
  return exitWithCode(Number.isInteger(status) ? status & 255 : 1) as never;
}

function raise(signal: string): void {
  if (signal === "SIGKILL" || !emit(signal, signal, SIGNALS[signal])) exitWithCode(128 + (SIGNALS[signal] ?? 0));
}

export function kill(pid: number, given: string | number = "SIGTERM"): true {
  if (pid !== process.pid) throw Object.assign(new Error("kill ESRCH"), { code: "ESRCH" });
  if (given === 0) return true;
  const signal = Object.keys(SIGNALS).find((name) => name === given || SIGNALS[name] === given);
  if (!signal) throw Object.assign(new TypeError(`Unknown signal: ${given}`), { code: "ERR_UNKNOWN_SIGNAL" });
  if (process.listenerCount(signal) === 0) raise(signal);
  void new Immediate(raise, [signal]);
  return true;
}

/** Without this, the node ends the sandbox at once, even in an endless loop. */
function catchTermination(): void {
  if (termination) return;
  const pollable = stopping();
  const watch: Watch = new Watch(pollable, { context: ROOT, onReady: () => (pollable.ready() ? (watch.close(), raise(isatty(0) ? "SIGINT" : "SIGTERM")) : watch.arm()) });
  (termination = watch).arm();
}

/** Unlike in Node.js, an error in the work of a request fails only that request. */
function onUncaught(error: unknown, origin: string): void {
  try {
    emit("uncaughtExceptionMonitor", error, origin);
    if (emit("uncaughtException", error, origin)) return;
  } catch (second) {
    console.error("Uncaught", second);
    exitWithCode(LISTENER_FAILED);
  }
  console.error("Uncaught", error);
  const { request } = currentContext();
  if (request) request.fail();
  else exit(1);
}

export function watchSignals(): void {
  // On a terminal, the node reports Ctrl-C as a request to stop.
  const signal = isatty(0) ? "SIGINT" : "SIGTERM";
  if (process.listenerCount(signal) > 0) catchTermination();
  (process as NodeJS.EventEmitter).on("newListener", (event) => event === signal && catchTermination());
}

export function handleErrors(): void {
  uncaught.exception = (error) => onUncaught(error, "uncaughtException");
  uncaught.rejection = (error, promise) => {
    try {
      if (!emit("unhandledRejection", error, promise)) onUncaught(error, "unhandledRejection");
    } catch (second) {
      uncaught.exception(second);
    }
  };
}
