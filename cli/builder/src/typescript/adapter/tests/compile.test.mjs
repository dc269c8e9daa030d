// The compiled form of modules.

import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { runInThisContext } from "node:vm";
import * as codec from "@jridgewell/sourcemap-codec";
import * as esbuild from "esbuild";
import * as oxc from "oxc-parser";
import rewritePattern from "regexpu-core";
import { compile } from "../build/process/compile.mjs";

const compiled = (source, file = "node_modules/a/a.js") => compile(file, source, false, { esbuild, oxc, rewritePattern, codec });
const path = await import("node:path");

for (const body of [
  "export const a = { sep, [sep]: 1, b: { sep: 2 }.sep }, { c = sep, ...d } = { e: 1 }",
  'let a = "é😀"\njoin("a", "b")\nexport { a as "b c", sep }',
  "export default (function () { sep: for (;;) break sep; return sep })()",
  "export default (sep, 1);",
  "export default function () {}\n(1)",
  "export default join(sep)",
  "export class A { static sep = sep; #join; join() {} }\nexport const b = A.sep",
  "export const a = [((sep) => sep)(1), (({ join }) => ({ join }))({ join: 2 }), sep]",
  "export let a; try { throw 1 } catch (sep) { a = sep }",
  "export const a = (() => { { var sep = 1 } return sep })(), b = join?.(sep)",
  "export const a = [class sep { static b = sep.name }.b, (function join() { return join.name })(), ((b = sep) => { var sep = 1; return [b, sep] })()]",
  "export const a = []; switch (sep) { case '/': let sep = 1; a.push(sep) } for (const sep of [2]) a.push({ sep }); { function sep() {} } a.push(sep)",
  "export const a = []; for await (const b of [sep]) a.push(b)",
]) {
  test(`the exports of ${JSON.stringify(body)} equal those in Node.js`, async () => {
    const source = `#!/usr/bin/env node\nimport { join,\n sep } from "node:path"\n${body}`;
    const getters = {};
    const linker = { link: () => path, export: (name, get) => (getters[name] = get), forward: (name, from, member) => (getters[name] = () => from[member]) };
    for await (const step of runInThisContext((await compiled(source)).code)({}, null, null, "", "", linker)()) assert.equal(step, undefined);
    const shown = (entries) => Object.fromEntries(entries.map(([name, value]) => [name, typeof value === "function" ? value.name : value]));
    assert.deepEqual(shown(Object.entries(getters).map(([name, get]) => [name, get()])), shown(Object.entries(await import(`data:text/javascript,${encodeURIComponent(source)}`))));
  });
}

test("only imports that always run are eager, and only connections need sockets", async () => {
  const { imports, needsSockets, isStrict } = await compiled('require("net").isIP; if (a) require("b"); () => require("c"); import("d"); "require(`e`)"; with (a) return');
  assert.deepEqual(imports.map(({ specifier, isEager }) => `${specifier} ${isEager}`), ["net true", "b false", "c false", "d false"]);
  assert.deepEqual([needsSockets, isStrict, (await compiled('require("net").connect')).needsSockets], [false, false, true]);
});

test("a class keeps its name if the compiler renames it", async (context) => {
  context.after(() => rmSync("renamed.ts"));
  const [source, exports] = ["class A { static of = () => new A() } exports.names = [A.name, (() => { class A {} return A.name })()]", {}];
  writeFileSync("renamed.ts", source);
  runInThisContext((await compiled(source, "renamed.ts")).code)(exports);
  assert.deepEqual(exports.names, ["A", "A"]);
});
