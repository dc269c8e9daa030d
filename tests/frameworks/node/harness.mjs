// The drivers run in a deployed copy of app/, with KUBECONFIG set: node DRIVER EUSTON URL

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

export const [binary, pod] = process.argv.slice(2);
export const NATIVE_ENV = { ...process.env, GREETING: "Hello", PEER_HOST: "127.0.0.1", NODE_ENV: "production", NATIVE_PORT: "0" };
const PATIENCE_MILLISECONDS = 120_000;

/** @param {string} program @param {string[]} args @returns {Promise<{ code: number | null, stdout: string, stderr: string }>} */
export function run(program, args, input = "") {
  return new Promise((done) => {
    const child = execFile(program, args, { env: NATIVE_ENV, timeout: PATIENCE_MILLISECONDS }, (_, stdout, stderr) => done({ code: child.exitCode, stdout, stderr }));
    child.stdin.on("error", () => {}).end(input);
  });
}

/** Starts the application under Node.js, until the driver exits. Returns its URL. */
export async function startNative() {
  const child = spawn(process.execPath, ["server.js"], { env: NATIVE_ENV, stdio: ["ignore", "pipe", "ignore"] });
  process.on("exit", () => child.kill("SIGKILL"));
  const [line] = await once(child.stdout, "data");
  child.stdout.unref();
  child.unref();
  return `http://127.0.0.1:${/\d+/.exec(line)[0]}`;
}

/** @param {string} url @param {RequestInit} [init] */
export function request(url, init) {
  return fetch(url, { signal: AbortSignal.timeout(PATIENCE_MILLISECONDS), ...init });
}

/** @param {string} url @param {RequestInit} [init] */
export async function json(url, init) {
  let response = await request(url, init);
  // Clients that leave add load, which a slow machine sheds.
  for (let retries = 30; retries > 0 && response.status === 503 && response.headers.has("retry-after"); retries--) {
    await Promise.all([response.text(), sleep(1000)]);
    response = await request(url, init);
  }
  assert.ok(response.ok, `${url}: ${response.status}`);
  return response.json();
}

/** @template T @param {() => Promise<T>} read @param {(value: T) => unknown} isExpected */
export async function until(read, isExpected) {
  for (const deadline = Date.now() + PATIENCE_MILLISECONDS / 4; ; await sleep(50)) {
    const value = await read();
    if (isExpected(value)) return value;
    assert.ok(Date.now() < deadline, `${isExpected} does not hold for ${JSON.stringify(value)}`);
  }
}

/** @template T @param {T[]} items @param {number} limit @param {(item: T) => Promise<unknown>} work */
export async function inParallel(items, limit, work) {
  const rest = items.values();
  await Promise.all(Array.from({ length: limit }, async () => {
    for (const item of rest) await work(item);
  }));
}

/** Listens on loopback, and returns the port. @param {import("node:net").Server} server */
export async function serve(server, port = 0) {
  await once(server.on("connection", (socket) => socket.unref()).unref().listen(port, "127.0.0.1"), "listening");
  return server.address().port;
}

/** Starts the proxy that the node's `HTTP_PROXY` names. */
export function serveNodeProxy() {
  return serve(createServer((req, res) => res.end(`proxied ${req.url}`)), Number(process.env.NODE_PROXY_PORT));
}
