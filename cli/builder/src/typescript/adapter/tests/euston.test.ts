// The module `euston`, on the database of unit tests.

import assert from "node:assert/strict";
import { test } from "node:test";
import { db, kv, publish } from "../euston/index.ts";
import { published } from "../euston/local.ts";

const add = (name) => db.run("INSERT INTO counters (name, count) VALUES (?, 1)", name);
const has = (name) => db.query("SELECT 1 FROM counters WHERE name = ?", name).length === 1;

test("only integers that a number cannot hold are bigints", () => {
  assert.deepEqual(db.query("SELECT 9007199254740991 AS a, -9007199254740992 AS b, ? AS c", true), [{ a: 9007199254740991, b: -9007199254740992n, c: 1 }]);
});

test("a parameter without a SQL type is refused", () => {
  for (const value of [undefined, new Date(), {}, 2n ** 63n]) assert.throws(() => db.query("SELECT ?, ?", 1, value), /parameter 2/);
});

test("a transaction commits unless its work fails", async () => {
  assert.equal(db.transaction(() => add("sync")).changes, 1);
  await db.transaction(async () => (await Promise.resolve(), add("async")));
  assert.throws(() => db.transaction(() => (add("thrown"), add("sync"))), /UNIQUE/);
  await assert.rejects(db.transaction(async () => (add("rejected"), await Promise.resolve(), add("sync"))), /UNIQUE/);
  assert.throws(() => db.transaction(() => (add("nested"), db.transaction(() => {}))), /within a transaction/);
  assert.deepEqual(["sync", "async", "thrown", "rejected", "nested"].map(has), [true, true, false, false, false]);
});

test("Drizzle gets columns of the same name", async () => {
  assert.deepEqual(await db.proxy("SELECT 1 AS id, 2 AS id", [], "get"), { rows: [1, 2] });
});

test("values and events are kept", async () => {
  kv.set("text", "\uFEFFZoë");
  assert.throws(() => kv.set("object", {}), /must be a string/);
  assert.deepEqual([kv.get("text"), kv.increment("count", -2), kv.keys()], ["\uFEFFZoë", -2, ["count", "text"]]);
  await publish("order.placed", { id: 1 }, { source: "/shop" });
  assert.deepEqual(published.map(({ type, source, data }) => [type, source, data]), [["order.placed", "/shop", { id: 1 }]]);
});

test("an inserted event is published when its transaction commits", () => {
  const insert = (type) => db.run("INSERT INTO euston_events (type, data, attributes) VALUES (?, json_object('id', 1), json_object('subject', 's'))", type);
  published.length = 0;
  assert.throws(() => db.transaction(() => (insert("lost"), insert(null))), /type must not be empty/);
  db.transaction(() => (insert("kept"), assert.deepEqual(published, [])));
  assert.deepEqual(db.query("SELECT * FROM euston_events"), []);
  assert.deepEqual(published.map(({ type, subject, data }) => [type, subject, data]), [["kept", "s", { id: 1 }]]);
});
