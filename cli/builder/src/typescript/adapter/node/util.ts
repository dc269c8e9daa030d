// `node:util`: unenv's, with Node.js's own formatting and the helpers that unenv leaves out.

import util from "unenv/node/util";
import types from "unenv/node/util/types";
import { format, formatWithOptions, inspect, stripVTControlCharacters } from "../runtime/inspect.ts";
import { isProxy } from "./is-proxy.ts";

type Callable = (this: unknown, ...args: unknown[]) => unknown;

const custom = Symbol.for("nodejs.util.promisify.custom");

function promisify(original: Callable & { [custom]?: Callable }): Callable {
  return (
    original[custom] ??
    function (...args) {
      return new Promise((resolve, reject) => original.call(this, ...args, (error: unknown, value: unknown) => (error ? reject(error) : resolve(value))));
    }
  );
}

function callbackify(original: Callable): Callable {
  return function (...args) {
    const done = args.pop() as Callable;
    (original.apply(this, args) as Promise<unknown>).then(
      (value) => process.nextTick(done, null, value),
      (error: unknown) => process.nextTick(done, error),
    );
  };
}

function inherits(child: Callable, parent: Callable): void {
  Object.defineProperty(child, "super_", { value: parent, writable: true, configurable: true });
  Object.setPrototypeOf(child.prototype, parent.prototype as object);
}

export default {
  ...util,
  format,
  formatWithOptions,
  inspect,
  stripVTControlCharacters,
  promisify: Object.assign(promisify, { custom }),
  callbackify,
  // Packages use it if it exists.
  getCallSites: undefined,
  inherits,
  types: { ...types, isProxy },
  _extend: Object.assign,
  debuglog: () => Object.assign(() => {}, { enabled: false }),
};
