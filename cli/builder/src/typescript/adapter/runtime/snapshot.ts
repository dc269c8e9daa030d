// The build runs the application's top level, and each sandbox starts from a snapshot of the result. That is wrong for
// code that depends on the deployment or on randomness. This module records such uses, and the build then defers the top level.

import { formatFrames, framesOf } from "./stack.ts";

export interface Use {
  /** Completes "the top level uses". */
  what: string;
  where: string;
  /** The module that was being loaded. */
  module?: string;
}

const USES_MAX = 100;

/** For each file that the top level found absent, whether the container has it. */
export const absentFiles = new Map<string, () => boolean>();

export const build = { isRunning: true, uses: [] as Use[], output: [] as string[] };

/** Records a use whose result during the build is discarded. */
export function noteUse(what: string): void {
  if (build.uses.length >= USES_MAX) return;
  const frames = framesOf(new Error());
  // The bundler names the function that loads a module after its file.
  const module = frames.find(({ name, file }) => name === file)?.file;
  build.uses.push({ what, where: /([^\s(]+:\d+)/.exec(formatFrames(frames))?.[1] ?? "", module });
}

/** Guards a call to the host, which does not exist during the build. */
export function needHost(what: string): void {
  if (!build.isRunning) return;
  noteUse(what);
  throw new Error(`${what} is not available during the build`);
}
