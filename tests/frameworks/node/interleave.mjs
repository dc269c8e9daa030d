// Concurrent requests, some of them cancelled, never see each other's stores, transactions or traces. SEED chooses them.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { test } from "node:test";
import { inParallel, json, pod, serve, startNative } from "./harness.mjs";

let state = Number(process.env.SEED ?? 1);
const random = (/** @type {number} */ bound) => (state = (state * 48_271) % 2_147_483_647) % bound;

/** A tenth of them have the time after which the client leaves. @param {number} count */
function plan(count) {
  return Array.from({ length: count }, (_, index) => ({ id: index + 1, patience: random(10) === 0 ? 1 + random(60) : 0, steps: Array.from({ length: 1 + random(5) }, () => random(1000)) }));
}

/** Nothing if it is cancelled. @param {string} url @param {number} patience */
function attempt(url, patience) {
  return patience ? json(url, { signal: AbortSignal.timeout(patience) }).catch((error) => assert.match(error.name, /^(Timeout|Abort)Error$/)) : json(url);
}

for (const [name, base, count] of [["Node.js", await startNative(), 300], ["the pod", pod, 3000]]) {
  test(`stores in ${name}`, () =>
    inParallel(plan(count), 32, async ({ id, patience, steps }) => {
      const seen = await attempt(`${base}/steps/${id}/${steps}`, patience);
      if (seen) assert.deepEqual(seen, Array(1 + 2 * steps.length).fill(String(id)), `${id} saw ${seen} in the steps ${steps}`);
    }));
}

test("traces", async () => {
  const port = await serve(createServer((req, res) => res.end(JSON.stringify(req.headers.traceparent ?? ""))));
  await inParallel(plan(300), 16, async ({ id }) => {
    const trace = String(id).padStart(32, "0");
    assert.equal((await json(`${pod}/trace/${port}`, { headers: { traceparent: `00-${trace}-00000000000000aa-01` } })).split("-")[1], trace);
  });
});

test("transactions", async () => {
  assert.deepEqual(await json(`${pod}/locked`), ["SQLITE_BUSY", null]);
  await json(`${pod}/transaction/0/abandon`);
  const isStored = new Map([[0, false]]);
  await inParallel(plan(300), 8, async ({ id, patience, steps }) => {
    const outcome = ["commit", "driver", "fail"][steps[0] % 3];
    const partial = await attempt(`${pod}/transaction/${id}/${outcome}`, patience);
    assert.deepEqual(partial ?? [], []);
    if (partial || outcome === "fail") isStored.set(id, outcome !== "fail");
  });
  const stored = await json(`${pod}/entries`);
  for (const [id, expected] of isStored) assert.equal(stored.includes(id), expected, `request ${id}`);
});
