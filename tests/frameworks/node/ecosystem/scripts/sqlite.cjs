// Prints what both SQLite drivers return. A pod must print the same as Node.js does with a file.

const { DatabaseSync } = require("node:sqlite");
const Database = require("better-sqlite3");

const SCHEMA = `
  DROP TABLE IF EXISTS pets; DROP TABLE IF EXISTS people;
  CREATE TABLE people (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, data CHECK (data IS NOT 0)); -- a comment; with a semicolon
  CREATE TABLE pets (owner REFERENCES people, name TEXT);
  CREATE TRIGGER adopt AFTER INSERT ON people WHEN new.name = 'a;b' BEGIN INSERT INTO pets VALUES (new.id, CASE WHEN 1 THEN 'cat' END); END;`;

function show(...actions) {
  for (const action of actions) {
    try {
      console.dir(action(), { sorted: true });
    } catch ({ name, code, errcode, message }) {
      console.log(name, code, errcode, message);
    }
  }
}

for (const db of [Database("./data.db"), new DatabaseSync(`${process.cwd()}/data.db`)]) {
  db.exec(SCHEMA);
  const add = db.prepare("INSERT INTO people VALUES (?, ?, ?)");
  const rows = [[null, "Zoë", Buffer.of(0, 255)], [null, "a;b", 1.5], [-7, 5, 2n], [1, "b", 1], [null, "Zoë", 1], [null, null, 1], [null, "c", 0], [null, "d", true], [null, "e"], [null, "f", 1, 2], [null, "g", undefined]];
  const isOpen = (sql) => () => (db.exec(sql), db.inTransaction ?? db.isTransaction);
  show(
    ...rows.map((row) => () => add.run(...row)),
    () => db.prepare("INSERT INTO pets VALUES (99, 'dog')").run(),
    () => db.prepare("SELECT * FROM people").all(),
    () => [...db.prepare("UPDATE pets SET name = ? RETURNING *").iterate("fish")],
    () => db.prepare("SELECT :a AS a, ? AS b, '?' AS \"c?\", @d AS d, :a AS e /* ? */").get({ a: 1, d: 2 }, 3),
    () => db.prepare("SELECT :a AS a").get({ b: 1 }),
    () => db.prepare("SELECT 1 WHERE 0").get(),
    () => db.prepare("SELECT 9007199254740993 AS a").get(),
    () => db.prepare("SELECT absent FROM people"),
    () => db.prepare("SELECT 1 AS a; SELECT 2").get(),
    () => db.prepare("SELECT id, name AS b FROM people").columns().map(({ name }) => name),
    () => db.prepare("PRAGMA table_info(absent)").all(),
    ...["SAVEPOINT a", "SAVEPOINT b; ROLLBACK TO b", "RELEASE a", "BEGIN", "INSERT OR ROLLBACK INTO people VALUES (1, 'z', 1)", ""].map(isOpen),
    () => (db.exec("BEGIN; DELETE FROM pets"), db.close(), db.prepare("SELECT 1")),
  );
}

const db = new Database("data.db");
const add = db.transaction((name, then) => (db.prepare("INSERT INTO pets (name) VALUES (?)").run([name]), then?.()));
show(
  () => [db.pragma("journal_mode = WAL"), db.pragma("synchronous = NORMAL"), db.pragma("user_version = 3"), db.pragma("user_version", { simple: true })],
  () => add.immediate("kept", () => show(() => add("undone", () => db.exec("wrong")))),
  () => add("awaited", async () => {}),
  () => db.prepare("SELECT name FROM pets").pluck().all(),
  () => db.prepare("SELECT 9007199254740993, ?").raw().safeIntegers().bind("a").get(),
  () => ["SELECT 1", "DELETE FROM pets", "DELETE FROM pets RETURNING 1", "BEGIN", "CREATE TABLE t (a)", "PRAGMA foreign_keys = ON"].map((sql) => db.prepare(sql)).map(({ reader, readonly }) => [reader, readonly]),
  () => db.prepare("DELETE FROM pets").all(),
  () => new Database("data.db", { readonly: true }).prepare("DELETE FROM pets").run(),
);
