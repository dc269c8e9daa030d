// Sends the same requests to the native process and to the pod.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { binary, json, pod, request, run, startNative, until } from "./harness.mjs";

const native = await startNative();
/** These belong to the connection. */
const OWN_HEADERS = ["date", "connection", "keep-alive", "transfer-encoding"];
const JSON_TYPE = { "content-type": "application/json" };

/** @param {string} path @param {RequestInit} [init] */
function exchange(path, init) {
  return async (base) => {
    const response = await request(base + path, init);
    const body = await response.text().catch(() => "interrupted");
    return [response.status, [...response.headers].filter(([name]) => !OWN_HEADERS.includes(name)), body.length < 1000 ? body : createHash("sha256").update(body).digest("hex")];
  };
}

const SCENARIOS = {
  ...Object.fromEntries(["/", "/missing", "/tenants", "/large", "/file", "/timeout", "/destroyed", "/web?a=b+c", "/self", "/download/3"].map((path) => [path, exchange(path)])),
  head: exchange("/", { method: "HEAD" }),
  range: exchange("/file", { headers: { range: "bytes=2-9" } }),
  headers: exchange("/headers", { headers: { "x-name": "Zoë" } }),
  json: exchange("/json", { method: "POST", headers: JSON_TYPE, body: '{"a":"ë"}' }),
  "invalid JSON": exchange("/json", { method: "POST", headers: JSON_TYPE, body: "{" }),
  "chunked JSON": (base) => exchange("/json", { method: "POST", headers: JSON_TYPE, body: new Blob(["[1]"]).stream(), duplex: "half" })(base),
  echo: exchange("/echo", { method: "POST", body: Array.from({ length: 400_000 }, (_, index) => index).join() }),
  async "a session and an interval outlast a pause"(base) {
    const cookie = (await request(`${base}/login`)).headers.get("set-cookie").split(";")[0];
    const ticks = await json(`${base}/ticks`);
    await sleep(2500);
    return [(await json(`${base}/ticks`)) > ticks + 2, await exchange("/user", { headers: { cookie } })(base)];
  },
  "a rate limit": async (base) => (await Promise.all(Array.from({ length: 20 }, () => request(`${base}/limited`)))).map(({ status }) => status).sort(),
  "one request wakes another": (base) => Promise.all([json(`${base}/listen`), until(() => json(`${base}/announce`), Boolean)]),
  async "the events of a complete response"(base) {
    await request(`${base}/watched/complete`);
    return until(() => json(`${base}/events/complete`), (events) => events.length >= 3);
  },
  async "the events of a client that leaves"(base) {
    await (await request(`${base}/watched/left`)).body.cancel();
    return until(() => json(`${base}/events/left`), (events) => events.length >= 3);
  },
  // The node buffers other responses.
  async "a slow client pauses the source of an event stream"(base) {
    const response = await request(`${base}/download/1024?type=text/event-stream`);
    await sleep(1000);
    const isPaused = (await json(`${base}/produced`)) < 32;
    await response.body.cancel();
    return [isPaused, await until(() => json(`${base}/events/download`), (events) => events.length > 0)];
  },
};
for (const [name, scenario] of Object.entries(SCENARIOS)) test(name, async () => assert.deepEqual(...(await Promise.all([scenario(pod), scenario(native)]))));

test("an uncaught error fails only its request", async () => {
  const [start, waiting] = [await json(`${pod}/start`), json(`${pod}/listen`)];
  for (const kind of ["timer", "promise"]) assert.equal((await request(`${pod}/throws/${kind}`)).status, 500);
  await until(() => json(`${pod}/announce`), Boolean);
  assert.deepEqual([await waiting, await json(`${pod}/start`)], [["news"], start]);
  await until(() => run(binary, ["app", "logs", "process"]), ({ stdout }) => /Uncaught Error: never handled\n.*routes\/messages\.js:\d+/.test(stdout));
});

test("a second server is refused", async () => assert.match(await (await request(`${pod}/second-server`)).text(), /only one HTTP server/));
