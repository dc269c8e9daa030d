// Each request takes the steps that its URL names, and reports its context after each.

import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { readFile } from "node:fs";
import { Router } from "express";

export const contexts = Router();

const tenant = new AsyncLocalStorage();
const current = () => tenant.getStore();
const sleep = (milliseconds) => new Promise((done) => setTimeout(done, milliseconds));
const inCallback = (schedule) => new Promise((done) => schedule(() => done(current())));
/** Concurrent requests wait for the same promise, which the first one's timer resolves. */
let shared;
const together = () => (shared ??= sleep(3).then(() => (shared = undefined)));
const queue = [];

async function* generate() {
  yield await sleep(1);
  yield current();
}

const STEPS = [
  () => sleep(2).then(current),
  () => inCallback(setImmediate),
  () => inCallback(process.nextTick),
  () => inCallback(queueMicrotask),
  () => inCallback((callback) => setTimeout(callback, 1)),
  () => inCallback((callback) => readFile("package.json", callback)),
  () => inCallback((callback) => queue.push(AsyncResource.bind(callback)) === 1 && setTimeout(() => queue.splice(0).forEach((one) => one()), 2)),
  () => together().then(current),
  () => together().then(() => Promise.reject(new Error("expected"))).catch(current),
  // oxlint-disable-next-line no-thenable
  () => together().then(() => ({ then: (done) => done(current()) })),
  () => Promise.all([together(), tenant.run("other", sleep, 1), tenant.exit(sleep, 1)]).then(current),
  () => new Function("wait", "read", "return (async () => (await wait(), read()))()")(together, current),
  () => new Blob(["a"]).text().then(current),
  async () => {
    for await (const value of generate()) if (value) return value;
  },
];

contexts.get("/tenants", async (req, res) => res.json(await Promise.all(["a", "b"].map((name, index) => tenant.run(name, async () => (await sleep(10 + 20 * index), current()))))));

contexts.get("/steps/:id/:steps", (req, res) => {
  const seen = [current() ?? req.params.id];
  return tenant.run(req.params.id, async () => {
    for (const step of req.params.steps.split(",")) seen.push(await STEPS[step % STEPS.length](), current());
    res.json(seen);
  });
});

// The remaining routes are for the pod alone.

contexts.get("/trace/:port", async (req, res) => {
  await together();
  res.send(await (await fetch(`http://${process.env.PEER_HOST}:${req.params.port}/`)).text());
});

contexts.get("/transaction/:id/:outcome", async (req, res) => {
  const { db } = await import("euston");
  const [id, { outcome }] = [Number(req.params.id), req.params];
  const add = (part) => db.run("INSERT INTO entries VALUES (?, ?)", id, part);
  const work = async () => {
    add(1);
    await together();
    if (outcome === "fail") throw new Error("expected");
    add(2);
  };
  if (outcome === "abandon") return res.json([db.run("BEGIN"), add(1)]);
  if (outcome === "driver") await db.proxy("begin", [], "run").then(work).then(() => db.proxy("commit", [], "run"));
  else await db.transaction(work).catch((error) => error.message === "expected" || Promise.reject(error));
  res.json(db.query("SELECT request FROM entries GROUP BY request HAVING count(*) != 2"));
});

contexts.get("/entries", async (req, res) => res.json((await import("euston")).db.query("SELECT DISTINCT request FROM entries").map((row) => row.request)));

contexts.get("/locked", async (req, res) => {
  const { db } = await import("euston");
  const open = db.transaction(async () => (db.run("DELETE FROM entries"), await sleep(20)));
  const blocked = (async () => db.run("DELETE FROM entries"))().catch((error) => error.code);
  res.json([await blocked, await open]);
});
