// Memory stays level under the pod's limit of 128 MiB. MIB and REQUESTS set the sizes.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { Readable } from "node:stream";
import { test } from "node:test";
import { inParallel, json, pod, request } from "./harness.mjs";

const [mib, requests] = [Number(process.env.MIB ?? 256), Number(process.env.REQUESTS ?? 0)];
const used = async () => (await json(`${pod}/memory`)) / 2 ** 20;

if (requests > 0) {
  test(`${requests} requests`, async (context) => {
    const sizes = [];
    for (let round = 0; round < 4; round++) {
      await inParallel(Array(requests / 4), 16, () => json(`${pod}/web?a=b`));
      sizes.push(await used());
    }
    context.diagnostic(`MiB after each quarter: ${sizes}`);
    assert.ok(sizes[3] - sizes[1] < 4);
  });
}

test(`${mib} MiB in each direction`, async (context) => {
  let size = 0;
  for await (const chunk of (await request(`${pod}/download/${mib}`)).body) size += chunk.length;
  const upload = Readable.from(Array(mib).fill(Buffer.alloc(2 ** 20))).pipe(http.request(`${pod}/upload`, { method: "PUT" }));
  const [response] = await once(upload, "response");
  assert.deepEqual([size, Number(await response.toArray())], [mib * 2 ** 20, mib * 2 ** 20]);
  context.diagnostic(`${await used()} MiB`);
});

test("responses that the program never reads are released", async () => {
  for (let count = 0; count < 150; count++) assert.ok((await json(`${pod}/unread`)) < 100);
});

test("parsed URLs are released", async () => {
  for (let count = 0; count < 50; count++) assert.ok(await json(`${pod}/urls`));
});
