// Stack traces in V8's format, which packages print and parse, with source files and lines.

import { settings } from "./settings.ts";

export interface Frame {
  name: string;
  file: string;
  line: number;
}

const ADAPTER = "euston:";
const FRAMES_MAX = 20;
const engineStack = Object.getOwnPropertyDescriptor(Error.prototype, "stack")?.get as (this: unknown) => string;
let lines: string[] | undefined;

/** The frames of an error that belong to the bundle, innermost first. */
export function framesOf(error: unknown): Frame[] {
  lines ??= settings.lines.split("\n");
  const frames: Frame[] = [];
  for (const [, name, line, column] of engineStack.call(error).matchAll(/^(?:[\w ]+\*)?(.*)@app\.js:(\d+):(\d+)$/gm)) {
    const segments = (lines[Number(line) - 1] ?? "").split(" ").map((segment) => segment.split(",").map(Number));
    const [, source, original] = segments.findLast(([start]) => start < Number(column)) ?? segments[0];
    frames.push({ name, file: settings.sources[source] ?? ADAPTER, line: original ?? 0 });
  }
  return frames;
}

export function isAdapter({ file }: Frame): boolean {
  return file.startsWith(ADAPTER);
}

/** Lines such as `    at total (src/prices.ts:3)`, each after a line feed. */
export function formatFrames(frames: Frame[]): string {
  const shown = frames.filter((frame) => !isAdapter(frame)).slice(0, FRAMES_MAX);
  // The engine describes anonymous functions with paths such as `outer/<`.
  return shown.map(({ name, file, line }) => (/^[\w$.]+$/.test(name) ? `\n    at ${name} (${file}:${line})` : `\n    at ${file}:${line}`)).join("");
}

function callSite({ name, file, line }: Frame): object {
  return {
    getFileName: () => file,
    getLineNumber: () => line,
    getColumnNumber: () => 1,
    getFunctionName: () => name || null,
    getMethodName: () => null,
    getTypeName: () => null,
    getThis: () => undefined,
    isEval: () => false,
    isNative: () => false,
    toString: () => `${name} (${file}:${line})`,
  };
}

function stackOf(error: object, frames: Frame[]): unknown {
  const prepare = Error.prepareStackTrace as ((error: object, sites: object[]) => unknown) | undefined;
  return prepare ? prepare(error, frames.map(callSite)) : Error.prototype.toString.call(error) + formatFrames(frames);
}

function setStack(this: object, value: unknown): void {
  Object.defineProperty(this, "stack", { value, writable: true, configurable: true });
}

Object.defineProperty(Error.prototype, "stack", {
  configurable: true,
  get(this: object) {
    return stackOf(this, framesOf(this));
  },
  set: setStack,
});

Error.captureStackTrace = (target: object): void => {
  const origin = new Error();
  const get = (): unknown => stackOf(target, framesOf(origin).slice(1));
  Object.defineProperty(target, "stack", { configurable: true, get, set: setStack });
};
