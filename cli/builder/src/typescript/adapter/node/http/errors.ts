// The errors and argument checks that `node:http` and `node:net` share.

import { invalidArgType, outOfRange } from "#std/errors/core.js";

export function coded(Kind: ErrorConstructor, code: string, message: string): Error {
  return Object.assign(new Kind(message), { code });
}

export function connectionReset(message: string): Error {
  return coded(Error, "ECONNRESET", message);
}

export function headersSent(action: string): Error {
  return coded(Error, "ERR_HTTP_HEADERS_SENT", `Cannot ${action} headers after they are sent to the client`);
}

/** Returns a delay that a timer can have. */
export function checkDuration(milliseconds: unknown, name: string): number {
  if (typeof milliseconds !== "number") throw invalidArgType(name, "number", milliseconds);
  if (!(milliseconds >= 0 && milliseconds < Infinity)) throw outOfRange(name, "a non-negative finite number", milliseconds);
  return Math.min(milliseconds, 2 ** 31 - 1);
}
