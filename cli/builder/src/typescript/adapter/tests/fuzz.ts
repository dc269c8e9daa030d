// The fuzz target of the adapter's parsers. The first byte selects one. See docs/internals/fuzzing.md.

import assert from "node:assert/strict";
import net from "node:net";
import { isNamed, pnpmPatterns } from "../build/packages/patterns.mjs";
import { BuildError } from "../build/report.mjs";
import { Parser } from "../node/http/parser.ts";
import { CommandError, interpret, splitWords } from "../process/command.ts";
import { formatHeaders, parseHeaders } from "../process/headers.ts";
import { isIP } from "../process/network/addresses.ts";
import { searchParamsOf } from "../process/search-params.ts";
import { parseStatements } from "../process/sqlite/text.ts";
import { CompileError } from "../process/wasm/errors.ts";
import { Program } from "../process/wasm/program.ts";
import { readDataUrl } from "../runtime/data-url.ts";
import { parseDate } from "../runtime/date-text.ts";

// The engine's local time.
process.env.TZ = "UTC";

/** The complete messages, and whether the rest is damaged, if the bytes arrive in parts of this size. */
export function parseHttp(type: "REQUEST" | "RESPONSE", bytes: Buffer, size: number): { messages: unknown[]; isDamaged: boolean } {
  const messages: unknown[] = [];
  let [start, body]: [unknown[], string] = [[], ""];
  const parser = new Parser(type, {
    onHead({ url, statusCode, headers }) {
      const list = headers.flatMap((name, index): [string, string][] => (index % 2 ? [] : [[name, headers[index + 1]]]));
      assert.deepEqual(parseHeaders(formatHeaders(list)), list);
      [start, body] = [[url ?? statusCode, headers.slice(0, 2)], ""];
      return "body";
    },
    onBody: (part) => (body += part.toString("latin1")),
    onEnd: () => messages.push([...start, body]),
  });
  for (let offset = 0; offset < bytes.length; offset += size) {
    const result = parser.execute(bytes.subarray(offset, offset + size));
    if (typeof result !== "number") return assert.match(result.code, /^HPE_/), { messages, isDamaged: true };
  }
  return { isDamaged: Boolean(parser.finish()), messages };
}

function checkHttp(type: "REQUEST" | "RESPONSE", bytes: Buffer): void {
  assert.deepEqual(parseHttp(type, bytes, 3), parseHttp(type, bytes, bytes.length));
}

function checkCommand(script: string): void {
  try {
    interpret(["npm", "start"], { entry: "a.js", bins: {}, scripts: Object.assign(Object.create(null), { start: script }), find: (path) => path });
    assert.ok(splitWords(script)?.length);
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
  }
}

function checkWorkspace(text: string): void {
  assert.equal(isNamed([text, `!${text}`], "apps/web"), false);
  try {
    const patterns = pnpmPatterns(text);
    if (patterns.every((pattern) => /^[\w*!/{},. -]*$/.test(pattern))) assert.deepEqual(pnpmPatterns(`packages: ${JSON.stringify(patterns)}`), patterns);
  } catch (error) {
    if (!(error instanceof BuildError)) throw error;
  }
}

async function checkDataUrl(text: string): Promise<void> {
  const url = URL.parse(`data:${text}`);
  if (!url) return;
  const expected = await fetch(url).then(async (response) => ({ type: response.headers.get("content-type"), bytes: Buffer.from(await response.arrayBuffer()) }), () => undefined);
  assert.deepEqual(readDataUrl(url), expected);
}

/** V8 reads only nine digits of a number, and skips the invalid year -000000. */
function checkDate(text: string): void {
  if (!/\d{10}|^-0{6}/.test(text)) assert.equal(parseDate(text), Date.parse(text), text);
}

/** An import, a memory, a table, a global, and a function with blocks, branches and a load. Its bytes are ASCII, as the seeds must be. */
const MODULE = Buffer.from("AGFzbQEAAAABBgFgAX8BfwIHAQFhAWIAAAMCAQAEBAFwAAEFAwEAAQYGAX8BQQULBwUBAWMAAQkHAQBBAAsBAQooASYBAX4CfwNAIAAjAA0BGkEBDgEAAAtBACgCBEECEABqC0EAEQAACwsHAQBBAQsBYQ==", "base64");

function checkModule(bytes: Buffer): void {
  let program;
  try {
    program = new Program(bytes);
  } catch (error) {
    if (!(error instanceof CompileError)) throw error;
    return assert.ok("code" in error || !WebAssembly.validate(new Uint8Array(bytes)), error.message);
  }
  // Node.js 20 has stricter rules.
  assert.ok(WebAssembly.validate(new Uint8Array(bytes)) || process.version.startsWith("v20."));
  const { bodies, function: types } = program.definition;
  for (let index = types.length - bodies.length; index < types.length; index++) program.factory(index);
}

/** A seed and a check. */
export const TARGETS: [string, (text: string, bytes: Buffer) => unknown][] = [
  ["HTTP/1.1 200 OK\r\na: b\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n", (_, bytes) => checkHttp("RESPONSE", bytes)],
  ["PUT /a HTTP/1.1\r\ncontent-length: 2\r\n\r\nabGET / HTTP/1.0\r\n\r\n", (_, bytes) => checkHttp("REQUEST", bytes)],
  ["::ffff:1.2.3.4%e", (text) => assert.equal(isIP(text), net.isIP(text))],
  ["a=b+c&%C3%AB=%2", (text) => assert.deepEqual([...searchParamsOf(new URL(`http://a?${text}`))], [...new URL(`http://a?${text}`).searchParams])],
  [MODULE.toString(), (_, bytes) => checkModule(bytes)],
  ["A='b c' node --no-warnings -r d --env-file=e a.js", checkCommand],
  ["packages:\n  - apps/{a,b}* # c\n  - '!**/d'\ne: [f]", checkWorkspace],
  ["SELECT ';', ?2, :a /* ; */; CREATE TRIGGER t BEGIN [;]; END; -- ;", (text) => parseStatements(text).forEach((one) => assert.deepEqual(parseStatements(one.text), [one]))],
  ['Text/Plain; a="b\\"";C=d;base64,Wm/D%71w==#e', checkDataUrl],
  ["Mon, 5 Jan 24 1:02:03.4 pm GMT+0130 (a)", checkDate],
  ["2024-01-31T23:59:58.1234+01:30", checkDate],
];

export async function fuzz(data: Buffer): Promise<void> {
  await TARGETS[(data[0] ?? 0) % TARGETS.length][1](data.toString("utf8", 1), data.subarray(1));
}
