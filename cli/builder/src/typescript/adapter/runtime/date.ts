// `Date`, which reads the same texts as in Node.js.

import { parseDate } from "./date-text.ts";

const Engine = globalThis.Date;
const engineParse = Engine.parse;
/** The results of `toISOString` and `toUTCString`, which the engine reads faster. */
const STANDARD = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{3})?Z$|^(Mon|Tue|Wed|Thu|Fri|Sat|Sun), \d\d [A-Z][a-z]{2} [12]\d{3} \d\d:\d\d:\d\d GMT$/;

function parse(given: unknown): number {
  const text = `${given}`;
  return (STANDARD.test(text) && engineParse(text)) || parseDate(text);
}

export function Date(...args: unknown[]): unknown {
  if (!new.target) return Engine();
  if (args.length === 1 && (typeof args[0] === "string" || args[0] instanceof String || Array.isArray(args[0]))) args[0] = parse(args[0]);
  if (new.target !== Date || args.length > 1) return Reflect.construct(Engine, args, new.target);
  return args.length === 0 ? new Engine() : new Engine(args[0] as number);
}

Engine.parse = parse;
Engine.prototype.constructor = Date;
Object.defineProperties(Date, Object.getOwnPropertyDescriptors(Engine));
