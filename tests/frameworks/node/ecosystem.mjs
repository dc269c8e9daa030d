// Compares a deployed copy of ecosystem/ with Node.js 24. POSTGRES, MYSQL and REDIS have the JSON of a TLS port, a password and a CA.
// `mongod` is in PATH.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { createHash, createHmac } from "node:crypto";
import { mkdtempSync, readFileSync } from "node:fs";
import http from "node:http";
import { createRequire } from "node:module";
import net from "node:net";
import { resolve } from "node:path";
import { buffer, text } from "node:stream/consumers";
import { test } from "node:test";
import { binary, json, pod, request, run, serve, startNative, until } from "./harness.mjs";

const TEXTS = [...Array.from({ length: 9 }, (_, index) => `Zoë 😀${index}`), "a long line\n".repeat(6000)];
const post = (/** @type {object} */ body) => ({ method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) });

async function startMongo() {
  const [unused, directory] = [net.createServer(), mkdtempSync(".mongo-")];
  const port = await serve(unused);
  unused.close();
  const child = spawn("mongod", `--bind_ip 127.0.0.1 --port ${port} --nounixsocket --dbpath ${directory} --logpath ${directory}/log`.split(" "), { stdio: "ignore" });
  process.on("exit", () => child.kill("SIGKILL"));
  child.unref();
  await until(async () => (await run("grep", ["Waiting for connections", `${directory}/log`])).stdout, Boolean);
  return { port };
}

/** It responds to a message with the digest of its body. */
async function startMail() {
  const { SMTPServer } = createRequire(resolve("package.json"))("smtp-server");
  const create = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj";
  for (const rest of ["/CN=ca -keyout .ca.key -out .ca", "/CN=db -keyout .key -out .cert -CA .ca -CAkey .ca.key -addext basicConstraints=CA:FALSE"]) execFileSync("openssl", `${create} ${rest}`.split(" "), { stdio: "pipe" });
  const [ca, key, cert] = [".ca", ".key", ".cert"].map((path) => readFileSync(path, "utf8"));
  const onAuth = ({ password }, session, done) => done(null, { user: password === "secret" });
  const onData = async (stream, session, done) => done(null, createHash("sha1").update((await text(stream)).split("\r\n\r\n")[1]).digest("hex"));
  return { port: await serve(new SMTPServer({ key, cert, onAuth, onData, disableReverseLookup: true }).on("error", () => {}).server), password: "secret", ca };
}

async function startBucket() {
  const objects = new Map();
  const respond = async (req, res, [key] = req.url.split("?")) => res.end(req.method === "PUT" ? void objects.set(key, await buffer(req)) : objects.get(key));
  return { port: await serve(http.createServer(respond)) };
}

/** Forwards connections, so that a test can count and break them. @param {number} target */
async function startRelay(target) {
  const sockets = [];
  const port = await serve(net.createServer((socket) => {
    const peer = net.connect(target, "127.0.0.1").unref();
    for (const [from, to] of [[socket, peer], [peer, socket]]) from.on("error", () => {}).on("close", () => to.destroy()).pipe(to);
    sockets.push(socket);
  }));
  return { port, sockets };
}

const [postgres, mysql2, ioredis] = ["POSTGRES", "MYSQL", "REDIS"].map((name) => JSON.parse(process.env[name]));
const [native, mongoose, nodemailer, s3] = await Promise.all([startNative(), startMongo(), startMail(), startBucket()]);

for (const [name, server] of Object.entries({ pg: postgres, postgres, mysql2, ioredis, mongoose, nodemailer, s3 })) {
  test(`${name} reuses its connections, and replaces broken ones`, async () => {
    const { port, sockets } = await startRelay(server.port);
    const expected = await json(`${native}/client/${name}`, post({ ...server, texts: TEXTS }));
    const call = async () => (await request(`${pod}/client/${name}`, post({ ...server, port, texts: TEXTS }))).json();
    for (let round = 0; round < 3; round++) assert.deepEqual(await call(), expected);
    assert.ok(sockets.length < 2 * TEXTS.length, `${sockets.length} connections`);
    for (const socket of sockets.splice(0)) socket.resetAndDestroy();
    assert.deepEqual(await until(call, Array.isArray), expected);
    assert.notEqual(sockets.length, 0);
  });
}

function webhook(/** @type {string} */ secret) {
  const [body, time] = ['{"id":"evt_1"}', Math.floor(Date.now() / 1000)];
  return { method: "POST", body, headers: { "stripe-signature": `t=${time},v1=${createHmac("sha256", secret).update(`${time}.${body}`).digest("hex")}` } };
}

for (const [status, path, init] of [
  [200, "/koa?name=Zo%C3%AB"],
  [200, "/nest?size=small"],
  [404, "/nest"],
  [404, "/absent"],
  [400, "/client/pg", () => post({ port: "a", texts: [] })],
  [200, "/webhook", () => webhook("secret")],
  [500, "/webhook", () => webhook("other")],
]) {
  test(`${path} responds with ${status}`, async () => {
    const describe = async (response) => [response.status, response.headers.get("content-type"), response.headers.getSetCookie(), await response.text()];
    const [actual, expected] = await Promise.all([pod, native].map((base) => request(base + path, init?.()).then(describe)));
    assert.deepEqual(actual, expected);
    assert.equal(actual[0], status);
  });
}

test("SQLite's drivers treat the replicated database like a file", async () => {
  const [actual, expected] = await Promise.all([run(binary, ["app", "run", "--", "scripts/sqlite.cjs"]), run(process.execPath, ["scripts/sqlite.cjs"])]);
  assert.deepEqual([actual.code, actual.stdout], [0, expected.stdout], actual.stderr + expected.stderr);
  const read = (path) => run(binary, ["app", "run", "--", "node", "-p", `require("better-sqlite3")("${path}").prepare("SELECT name FROM pets").pluck().all()`]);
  assert.equal((await read("scripts/../data.db")).stdout, "[ 'fish', 'kept' ]\n");
  assert.match((await read("other.db")).stderr, /add "other.db" = "db2" to sqlite-files/);
});

test("the package sqlite3 uses the replicated database", async () => {
  const { code, stdout, stderr } = await run(binary, ["app", "run", "--", "scripts/sqlite3.cjs"]);
  assert.deepEqual([code, stdout], [0, "all passed\n"], stderr);
});

test("pino's transports write, and PDF.js reads a document", async () => {
  const [actual, expected] = await Promise.all([run(binary, ["app", "run", "--", "scripts/packages.js"]), run(process.execPath, ["scripts/packages.js"])]);
  const results = ({ stdout }) => stdout.split("\n").filter((line) => line.startsWith("result"));
  assert.deepEqual([actual.code, results(actual)], [0, results(expected)], actual.stderr + expected.stderr);
  assert.equal(results(actual).length, 2);
});
