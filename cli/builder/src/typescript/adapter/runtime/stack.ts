// Stack traces in V8's format, which packages print and parse, with source files and lines.

import { locate } from "#mode/positions.ts";

export interface Frame {
  name: string;
  file: string;
  line: number;
}

const ADAPTER = "euston:";
const FRAMES_MAX = 20;
const engineStack = Object.getOwnPropertyDescriptor(Error.prototype, "stack")?.get as (this: unknown) => string;

/** The frames of an error that have a known script, innermost first. */
export function framesOf(error: unknown): Frame[] {
  const frames: Frame[] = [];
  for (const [, name, script, line, column] of engineStack.call(error).matchAll(/^(?:[\w ]+\*)?(.*?)(?<!\/)@(.*):(\d+):(\d+)$/gm)) {
    const position = locate(script, Number(line), Number(column));
    // node/http.ts names a function after its module.
    if (position && name.startsWith("node:")) frames.push({ name: "request", file: name, line: 1 });
    else if (position) frames.push({ name, file: position.file ?? ADAPTER, line: position.line ?? 0 });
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
  const path = /^(\/|euston:)/.test(file) ? file : `/app/${file}`;
  return {
    getFileName: () => path,
    getScriptNameOrSourceURL: () => path,
    getEvalOrigin: () => undefined,
    getFunction: () => undefined,
    isAsync: () => false,
    isConstructor: () => false,
    isToplevel: () => true,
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

Error.captureStackTrace = (target: object, hidden?: { name: string }): void => {
  const origin = new Error();
  const get = (): unknown => {
    const frames = framesOf(origin).slice(1);
    return stackOf(target, frames.slice(hidden?.name ? frames.findIndex(({ name }) => name === hidden.name) + 1 : 0));
  };
  Object.defineProperty(target, "stack", { configurable: true, get, set: setStack });
};

const { getOwnPropertyDescriptor, getOwnPropertyNames } = Object;
const ENGINE_FIELDS = ["fileName", "lineNumber", "columnNumber"];

/** Gives an error the own properties that it has in V8: `stack` first, and none of the engine's. */
function conform(error: Error): void {
  if (getOwnPropertyDescriptor(error, "columnNumber")?.enumerable !== false || !Object.isExtensible(error)) return;
  const own = new Map(getOwnPropertyNames(error).map((name) => [name, getOwnPropertyDescriptor(error, name) as PropertyDescriptor]));
  for (const name of own.keys()) Reflect.deleteProperty(error, name);
  Reflect.defineProperty(error, "stack", own.get("stack") ?? { configurable: true, get: () => stackOf(error, framesOf(error)), set: setStack });
  for (const [name, descriptor] of own) if (descriptor.enumerable || !ENGINE_FIELDS.includes(name)) Reflect.defineProperty(error, name, descriptor);
}

// The engine creates errors without calling JavaScript, so an error changes when a program first lists its hidden properties.
for (const [holder, name] of [[Object, "getOwnPropertyNames"], [Object, "getOwnPropertyDescriptors"], [Reflect, "ownKeys"]] as const) {
  const list = Reflect.get(holder, name) as (target: unknown) => object;
  const replacement = (target: unknown): object => {
    const result = list(target);
    // Any other test would call the traps of a proxy.
    const isCandidate = Array.isArray(result) ? result[2] === "columnNumber" : "columnNumber" in result;
    return isCandidate && target instanceof Error ? (conform(target), list(target)) : result;
  };
  Reflect.set(holder, name, Object.defineProperty(replacement, "name", { value: name }));
}
