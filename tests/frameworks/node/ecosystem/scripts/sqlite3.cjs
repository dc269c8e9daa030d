// Checks the package sqlite3. Its native code must be compiled first, so this script has the results of its version 6.0.1 under Node.js.

const assert = require("node:assert/strict");
const sqlite3 = require("sqlite3").verbose();

/** Resolves to the callback's arguments, with an error's code and message. */
const call = (target, name, ...args) => new Promise((resolve) => target[name](...args, (error, ...results) => resolve(error ? [error.errno, error.message] : results)));

async function main() {
  const [db, other] = [new sqlite3.Database("data.db"), new sqlite3.Database("./data.db")];
  assert.deepEqual(await call(db, "exec", "DROP TABLE IF EXISTS notes; CREATE TABLE notes (id INTEGER PRIMARY KEY, text UNIQUE)"), []);
  const add = db.prepare("INSERT INTO notes (text) VALUES (?)");
  db.serialize(() => ["Zoë", 7, 1.5, true, new Date(5), Buffer.of(0, 255), undefined, {}].forEach((value) => add.run([value])));
  await call(add, "finalize");
  assert.deepEqual(await call(db, "map", "SELECT id, typeof(text) FROM notes WHERE id IN (2, 4, 5, 7)"), [{ 2: "integer", 4: "integer", 5: "real", 7: "null" }]);
  assert.deepEqual(await call(db, "all", "SELECT text FROM notes WHERE id IN (?, ?, ?)", 1, 6, 8), [[{ text: "Zoë" }, { text: Buffer.of(0, 255) }, { text: "[object Object]" }]]);
  assert.deepEqual(await call(db, "get", "SELECT $a AS a, $b AS b, $a AS c", { $a: 1 }), [{ a: 1, b: null, c: 1 }]);
  assert.deepEqual(await call(db, "get", "SELECT ?2 AS a, ?1 AS b", [1, 2]), [{ a: 2, b: 1 }]);
  assert.deepEqual(await call(db, "get", "SELECT 1 WHERE 0"), []);
  assert.deepEqual(await call(db, "get", "PRAGMA foreign_keys"), [{ foreign_keys: 0 }]);
  assert.deepEqual(await call(db, "get", "SELECT ?", 1, 2), [25, "SQLITE_RANGE: column index out of range"]);
  assert.deepEqual(await call(db, "all", "SELECT absent"), [1, "SQLITE_ERROR: no such column: absent"]);
  assert.deepEqual(await call(db, "run", "INSERT INTO notes (text) VALUES (7)"), [19, "SQLITE_CONSTRAINT: UNIQUE constraint failed: notes.text"]);
  assert.deepEqual(await new Promise((resolve) => db.run("INSERT INTO notes (text) VALUES ('a'), ('b')", function () { resolve([this.lastID, this.changes]); })), [10, 2]);
  const [seen, ids] = [[], db.prepare("SELECT id FROM notes")];
  assert.deepEqual([await call(db, "each", "SELECT id FROM notes WHERE id < ?", 3, (_, row) => seen.push(row.id)), seen], [[2], [1, 2]]);
  assert.deepEqual([await call(ids, "get"), await call(ids, "get"), await call(ids, "reset"), await call(ids, "get")], [[{ id: 1 }], [{ id: 2 }], [], [{ id: 1 }]]);
  await call(ids, "finalize");

  // A write waits for another connection's transaction, and the process continues meanwhile.
  await call(db, "exec", "BEGIN IMMEDIATE; DELETE FROM notes");
  other.configure("busyTimeout", 50);
  assert.deepEqual(await call(other, "run", "INSERT INTO notes (text) VALUES ('early')"), [5, "SQLITE_BUSY: database is locked"]);
  other.configure("busyTimeout", 60_000);
  setTimeout(() => db.run("COMMIT"), 100);
  assert.deepEqual(await call(other, "run", "INSERT INTO notes (text) VALUES ('late')"), []);
  assert.deepEqual(await call(db, "all", "SELECT text FROM notes"), [[{ text: "late" }]]);
  assert.deepEqual([await call(db, "close"), await call(other, "close"), db.open], [[], [], false]);
  assert.deepEqual(await call(db, "get", "SELECT 1"), [21, "SQLITE_MISUSE: Database is closed"]);
  console.log("all passed");
}

main();
