// The globals of a process.

import { AbortController, AbortSignal, acceptSignals } from "./abort.ts";
import { defineGlobals } from "../runtime/globals.ts";
import { standardInput } from "../node/fs/descriptors.ts";
import { CompressionStream, DecompressionStream } from "../node/zlib/web.ts";
import { noteUse } from "../runtime/snapshot.ts";
import "./intl/methods.ts";
import { createIntl } from "./intl/namespace.ts";
import { globalConsole } from "./node/console.ts";
import hooks, { performance } from "./node/perf_hooks.ts";
import "./node/process.ts";
import { MessageChannel, MessagePort } from "./node/worker_threads.ts";
import { functions } from "./node/timers.ts";
import "./pipes.ts";
import { URLSearchParams } from "./search-params.ts";
import { settings } from "./settings.ts";
import { readAllInput } from "./stdio.ts";
import { type Callback, guarded, requireFunction } from "./tasks.ts";
import { URL } from "./url.ts";
import { WebAssembly } from "./wasm.ts";
import { CloseEvent, MessageEvent } from "./websocket-events.ts";
import { WebSocket } from "./websocket.ts";

const resolved = Promise.resolve();

/** With one thread, any buffer is shared with all. Packages recognise one by its getters. */
class SharedArrayBuffer extends ArrayBuffer {
  readonly #isShared = true;

  override get byteLength(): number {
    return this.#isShared && super.byteLength;
  }

  get growable(): boolean {
    return false;
  }
}

defineGlobals({
  SharedArrayBuffer,
  ...functions,
  AbortController,
  AbortSignal,
  URL,
  URLSearchParams,
  CompressionStream,
  DecompressionStream,
  MessageChannel,
  MessagePort,
  WebAssembly,
  WebSocket,
  CloseEvent,
  MessageEvent,
  ...Object.fromEntries(Object.entries(hooks).filter(([name]) => /^performance/i.test(name))),
  console: globalConsole,
  queueMicrotask: (callback: Callback): void => (requireFunction(callback), void resolved.then(() => guarded(callback))),
});
acceptSignals();
// The container sets the value.
Object.defineProperty(performance, "timeOrigin", { get: () => (noteUse("the time"), 0), configurable: true });
if (settings.hasIntl) defineGlobals({ Intl: createIntl() });

standardInput.readAll = readAllInput;
