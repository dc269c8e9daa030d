// An application gets a component, or the data of Intl, only if its source uses it.

import assert from "node:assert/strict";
import { mkdtempSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { parseSync } from "oxc-parser";
import { bundle } from "../build/handler/bundle.mjs";
import { ADAPTER } from "../build/install.mjs";
import { Listing } from "../build/listing.mjs";
import { interfaceOf } from "../build/nest.mjs";
import { analyse } from "../build/process/syntax.mjs";

test("the uses of Intl are found", () => {
  for (const [expected, ...sources] of [
    [true, "typeof Intl", "globalThis.Intl", "const { Intl } = globalThis", "a?.toLocaleString()", "a['toLocaleTimeString']()", "process.env.TZ = a", "a.localeCompare(b, [c, d])"],
    [false, "a.localeCompare(b)", "a.normalize(form)", "A.prototype.toLocaleString = b", "'Intl' // Intl", "a = process.env.TZ"],
  ]) {
    for (const source of sources) assert.equal(analyse(parseSync("a.js", source).program).needsIntl, expected, source);
  }
});

test("only a handler that uses cryptography imports it", async (context) => {
  const entry = join(realpathSync(mkdtempSync(join(tmpdir(), "euston-typescript-"))), "app.js");
  context.after(() => rmSync(dirname(entry), { recursive: true }));
  for (const [source, expected] of [["crypto.randomUUID()", false], ["crypto.subtle", true], ["require('crypto')", true]]) {
    writeFileSync(entry, `export default () => ${source};`);
    const { interfaces } = await bundle(entry, ".", new Listing({ files: [] }, false), dirname(realpathSync(join(ADAPTER, "node_modules"))), (name) => import(name));
    assert.equal(interfaces.includes(interfaceOf("crypto")), expected, source);
  }
});
