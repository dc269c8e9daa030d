/** From build/process/hooks.mjs. */
declare module "euston:engine" {
  type Context = import("./context.ts").Context;

  /** A promise's callback starts in the context of its `then` or `await`. */
  export function currentContext(): Context;
  export function enterContext(context: Context): void;
  /** Runs promises' callbacks until none is left. Does nothing inside one. */
  export function runJobs(): void;
  /** The rejected promises without a handler. */
  export const rejections: Set<Promise<unknown>>;
  /** For a member of `rejections`. */
  export function contextOfRejection(promise: Promise<unknown>): Context;
  /** The size of the linear memory, which never shrinks. */
  export function memoryBytes(): number;
  /** SpiderMonkey's GCSchedulingTunables. */
  export function collectorSettings(): DataView;
  export function collect(): void;
}
