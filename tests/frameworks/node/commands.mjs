// Runs the same commands natively and with `euston app run`.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { binary, run } from "./harness.mjs";

const INPUT = "Zoë\r\n\nlast";
const inPod = (/** @type {string[]} */ words) => run(binary, ["app", "run", "--", ...words], INPUT);

describe("commands", { concurrency: 4 }, () => {
  for (const [words, native = words] of [
    ...["order", "exit", "throws", "rejects", "listens", "lines", "question", "input", "heap"].map((name) => [["node", "scripts/life.cjs", name]]),
    [["scripts/modules/main.js"], ["node", "scripts/modules/main.js"]],
    [["node", "scripts/unsettled"]],
    [["node", "-p", "[require('semver').valid('v1.2.3'), process.argv.slice(1), process.env.GREETING]", "a"]],
    [["semver", "-i", "major", "1.2.3"], ["node_modules/.bin/semver", "-i", "major", "1.2.3"]],
    [["npm", "run", "greet", "--", "--second"], ["npm", "--silent", "run", "greet", "--", "--second"]],
  ]) {
    test(words.join(" "), async () => {
      const [actual, expected] = await Promise.all([inPod(words), run(native[0], native.slice(1), INPUT)]);
      assert.deepEqual([actual.code, actual.stdout], [expected.code, expected.stdout], JSON.stringify({ actual, expected }));
    });
  }

  test("a terminal", async () => {
    const { stdout } = await run("script", ["-qec", `'${binary}' app run -- scripts/life.cjs arguments`, "/dev/null"]);
    assert.match(stdout, /true true true 1\.3\.0/);
  });

  test("an unknown command", async () => {
    const { code, stderr } = await inPod(["sh", "-c", "ls"]);
    assert.match(stderr, /sh: not found/);
    assert.equal(code, 127);
  });
});
