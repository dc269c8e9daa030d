// The clients of `node:http` and of WebSocket, and a WebSocket server, in the native process and in the pod.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { resolve } from "node:path";
import { test } from "node:test";
import { json, pod, serve, startNative } from "./harness.mjs";

// The copy of the application has its packages.
const [{ peer }, { REQUESTS }, { acceptWebSockets, WEBSOCKETS }] = await Promise.all(["peer", "requests", "websockets"].map((name) => import(resolve(`routes/${name}.js`))));
const stopped = createServer();
const [port, closed, native] = [await serve(acceptWebSockets(createServer(peer))), await serve(stopped), await startNative()];
stopped.close();

const TRACE = "4bf92f3577b34da6a3ce929d0e0e4736";
/** These depend on the connection, which the node has for a Service. */
const NEED_CONNECTION = ["reset", "refused", "status and headers", "pool", "proxy"];
const addressOf = (/** @type {string} */ url) => ({ host: new URL(url).hostname, port: Number(new URL(url).port) });

function call(base, name, target) {
  const headers = { "content-type": "application/json", traceparent: `00-${TRACE}-00f067aa0ba902b7-01` };
  return json(`${base}/request/${encodeURIComponent(name)}`, { method: "POST", headers, body: JSON.stringify(target) });
}

for (const name of Object.keys({ ...REQUESTS, ...WEBSOCKETS })) {
  test(name, async () => {
    const targets = [{ port, closed }, ...(NEED_CONNECTION.includes(name) ? [] : [{ host: "process", port: 80 }])];
    // The calls take turns, because the peer counts the open requests of all clients.
    const expected = await call(native, name, targets[0]);
    assert.equal(expected.error, undefined);
    for (const target of targets) assert.deepEqual(await call(pod, name, target), name === "trace" ? { result: TRACE } : expected);
  });
}

test("the node sends a request to a Service, also by a name that could be another host's", async () => {
  // It passes on neither the status's text nor the case of a header's name.
  for (const host of ["process", "process.default"]) assert.deepEqual((await call(pod, "status and headers", { host, port: 80 })).result.slice(0, 2), ["", ["x-powered-by", "Express"]]);
});

test("fetch decodes Zstandard and at most five codings, as in Node.js 24", async () => {
  const codings = ["zstd", Array(6).fill("gzip").join(", ")];
  assert.deepEqual((await call(pod, "content codings of fetch", { host: "process", port: 80, codings })).result.slice(0, 2), ["hello", "TypeError"]);
});

test("a client outside the cluster has a WebSocket", async () => {
  for (const name of ["ws", "refused WebSocket"]) assert.deepEqual(...(await Promise.all([pod, native].map((url) => WEBSOCKETS[name](addressOf(url))))));
});
