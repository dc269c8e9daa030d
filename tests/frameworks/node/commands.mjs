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
    [["node", "scripts/builtins.cjs"]],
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

  test("a later worker is not the primary, and has its own process ID", async () => {
    assert.equal((await inPod(["env", "EUSTON_WORKER_INDEX=2", "node", "-p", "[require('cluster').isPrimary, process.pid]"])).stdout, "[ false, 3 ]\n");
  });

  test("a missing function throws its name", async () => {
    const names = "child_process.spawn cluster.fork dgram.createSocket domain.create http2.connect os.loadavg v8.serialize vm.measureMemory worker_threads.Worker".split(" ");
    const code = "for (const name of process.argv.slice(1)) try { new (require(name.split('.')[0])[name.split('.')[1]])() } catch (error) { console.log(error.code, error.message.split(' ')[0]) }";
    assert.equal((await inPod(["node", "-e", code, ...names])).stdout, names.map((name) => `ENOTSUP ${name}\n`).join(""));
  });

  test("flock of fs-ext waits until the holder closes its file", async () => {
    const code = `const [fs, { flock, flockSync }] = [require("fs"), require("fs-ext")];
      const [first, second] = [1, 2].map(() => fs.openSync("/tmp/lock", "w"));
      flockSync(first, "ex");
      flock(second, "ex", (error) => console.log("locked", error));
      flock(second, "shnb", (error) => (console.log(error.code), fs.closeSync(first)));`;
    assert.equal((await inPod(["node", "-e", code])).stdout, "EAGAIN\nlocked null\n");
  });

  test("an unknown command", async () => {
    const { code, stderr } = await inPod(["sh", "-c", "ls"]);
    assert.match(stderr, /sh: not found/);
    assert.equal(code, 127);
  });
});
