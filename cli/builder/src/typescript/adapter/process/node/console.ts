// `console` and `node:console`: jco-std's, with Node.js's own formatting.

import { Console as Upstream } from "#std/console/core.js";
import type { InspectOptions } from "node:util";
import { formatWithOptions, inspect } from "../../runtime/inspect.ts";
import { stderr, stdout, WriteStream } from "../stdio.ts";

type Options = { write?: unknown; inspectOptions?: InspectOptions };

function Console(first: Options, ...rest: unknown[]): object {
  const created = Reflect.construct(Upstream, [first?.inspectOptions ? { ...first, inspectOptions: undefined } : first, ...rest], new.target ?? Console) as Record<string, (...args: never[]) => void>;
  const log = created.log as (text: string) => void;
  for (const level of ["log", "info", "debug", "warn", "error"]) {
    const write = created[level] as typeof log;
    created[level] = (...values: unknown[]) => write(values.length === 1 && typeof values[0] === "string" ? values[0] : formatWithOptions(first.inspectOptions ?? {}, ...values));
  }
  created.dir = (value: unknown, options?: InspectOptions) => log(inspect(value, { customInspect: false, ...options }));
  return created;
}
Console.prototype = Upstream.prototype as object;

/** Writes whole lines without the cost of a stream, unless the program has replaced the stream's method. */
function lineWriter(stream: WriteStream, log: (line: string) => void): Options {
  return { write: (text: unknown) => (stream.write === WriteStream.prototype.write && typeof text === "string" && text.endsWith("\n") ? log(text.slice(0, -1)) : stream.write(text)) };
}

/** As in Node.js without an inspector, the last three do nothing. */
export const globalConsole = Object.assign(Console(lineWriter(stdout, console.log), lineWriter(stderr, console.error)), { Console, profile() {}, profileEnd() {}, timeStamp() {} });
