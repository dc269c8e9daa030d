// Compares a deployed copy of clients/ with Node.js 24.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { createRequire } from "node:module";
import net from "node:net";
import { resolve } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { json, pod, serve, serveNodeProxy, startNative } from "./harness.mjs";

const [{ Server }, { io }] = ["socket.io", "socket.io-client"].map(createRequire(resolve("package.json")));
const create = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj";
for (const rest of ["/CN=ca -keyout .ca.key -out .ca", "/CN=origin -keyout .key -out .cert -CA .ca -CAkey .ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:origin.test"]) execFileSync("openssl", `${create} ${rest}`.split(" "), { stdio: "pipe" });
const [ca, key, cert] = [".ca", ".key", ".cert"].map((path) => readFileSync(path, "utf8"));

async function respond(req, res) {
  const body = await text(req);
  if (req.url === "/stall") res.write("part");
  else if (req.url === "/redirect") res.writeHead(307, { location: "/target" }).end();
  else res.writeHead(200, { "content-encoding": "gzip" }).end(gzipSync(JSON.stringify([req.method, req.url, req.headers.host.replace(/.*:\d+/, "peer"), body])));
}

const secure = await serve(https.createServer({ key, cert }, respond));
const peer = http.createServer(respond).on("connect", (req, socket) => {
  socket.on("error", () => {}).write("HTTP/1.1 200 OK\r\n\r\n");
  socket.pipe(net.connect(secure, "127.0.0.1").on("error", () => {}).unref()).pipe(socket);
});
new Server(peer).on("connection", (socket) => socket.on("echo", (value, reply) => reply(value)));
const [port, native] = [await serve(peer), await startNative()];

const call = (name) => (base) => json(`${base}/client/${name}`, { method: "POST", body: JSON.stringify({ port, ca }) });
const SCENARIOS = {
  ...Object.fromEntries(["axios", "axios with a proxy", "axios with a tunnel", "an agent with proxyEnv", "got", "earlier versions of got", "node-fetch", "socket.io-client"].map((name) => [name, call(name)])),
  async "Hono's WebSocket"(base) {
    const socket = new WebSocket(`${base}/hono/world`);
    await once(socket, "open");
    socket.send("Hello");
    return (await once(socket, "message").finally(() => socket.close()))[0].data;
  },
  async "Socket.IO moves from polling to a WebSocket"(base) {
    const socket = io(base);
    await once(socket.io.engine, "upgrade");
    return socket.emitWithAck("echo", Buffer.from("Zoë")).finally(() => socket.close());
  },
};
for (const [name, scenario] of Object.entries(SCENARIOS)) {
  test(name, { timeout: 120_000 }, async () => {
    const [actual, expected] = await Promise.all([pod, native].map(scenario));
    assert.equal(expected.error, undefined);
    assert.deepEqual(actual, expected);
  });
}

test("the node's proxy gets a request for which no connection can be opened", async () => {
  await serveNodeProxy();
  assert.equal(await call("axios without a proxy")(pod), "proxied http://origin.test/a");
});
