// Requests of `node:http` to a Service get what the node provides for them. KUBECTL is the path of kubectl.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { binary, json, pod, run, serveNodeProxy, until } from "./harness.mjs";

async function succeed(program, line, input) {
  const { code, stdout, stderr } = await run(program, line.split(" "), input);
  assert.equal(code, 0, stderr);
  return stdout;
}

const kubectl = (line, input) => succeed(process.env.KUBECTL, line, input);
const post = (path, body) => json(`${pod}/${path}`, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) });
const get = (url) => post("client/http", { url });
const CALLEE = "http://callee/start";

before(() => succeed(binary, "deploy --no-build --name callee --replicas 2"));
after(() => kubectl("delete deployment,networkpolicy callee --ignore-not-found"));

async function countedCalls() {
  const node = await kubectl("get nodes -o jsonpath={.items[0].metadata.name}");
  const lines = (await kubectl(`get --raw /api/v1/nodes/${node}/proxy/metrics`)).split("\n");
  const calls = lines.find((line) => ["euston_workload_calls_total", 'source="process"', 'workload="callee"', "2xx"].every((part) => line.includes(part)));
  return Number(calls?.split(" ").at(-1) ?? 0);
}

test("requests on one kept socket are balanced, and counted for their caller", async () => {
  const [bodies, earlier] = [[], await countedCalls()];
  await until(async () => bodies.push((await get(CALLEE)).body), () => new Set(bodies).size === 2);
  assert.equal((await countedCalls()) - earlier, bodies.length);
});

test("a request and a WebSocket wake a Service", async () => {
  await kubectl("annotate deployment callee euston.dev/scale-to-zero=2s");
  const isAtZero = () => until(() => kubectl("get pods -l app=callee -o name"), (names) => names === "");
  await isAtZero();
  assert.match((await get(CALLEE)).body, /uptime/);
  await isAtZero();
  assert.equal((await post("request/ws", { host: "callee", port: 80 })).result[2], 4000);
  await kubectl("annotate deployment callee euston.dev/scale-to-zero-");
});

test("a NetworkPolicy denies a request, and a WebSocket's connection", async () => {
  const spec = { podSelector: { matchLabels: { app: "callee" } }, policyTypes: ["Ingress"] };
  await kubectl("create -f -", JSON.stringify({ apiVersion: "networking.k8s.io/v1", kind: "NetworkPolicy", metadata: { name: "callee" }, spec }));
  await until(() => get(CALLEE), (result) => result === "EACCES");
  assert.deepEqual((await post("request/ws", { host: "callee", port: 80 })).result[0], ["error"]);
});

test("a released project reaches outside hosts only through the node and its proxy", async () => {
  await serveNodeProxy();
  assert.deepEqual(await get("http://origin.test/a"), { body: "proxied http://origin.test/a", hasLookedUp: false });
});
