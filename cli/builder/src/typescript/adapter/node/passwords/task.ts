// The asynchronous functions of addons that are made with NAPI-RS.

import { toBuffer } from "../crypto/arguments.ts";

/** An abort signal may follow the operation's own arguments. */
export function task<T>(operation: (...args: never[]) => T): (...args: unknown[]) => Promise<T> {
  return async (...args) => {
    const copies = args.map((value) => (value instanceof Uint8Array ? toBuffer(value) : value));
    await new Promise((resume) => setImmediate(resume));
    if ((args[operation.length] as AbortSignal | undefined)?.aborted) throw Object.assign(new Error("AbortError"), { name: "AbortError", code: "Cancelled" });
    return operation(...(copies as never[]));
  };
}
