// What `node:fs` needs from a handler.

export { nextTick as later } from "./loop.ts";

/** A handler also runs on hosts that have only WASI. */
export const unix = undefined as typeof import("euston:files/unix@0.1.0") | undefined;
