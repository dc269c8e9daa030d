// The module `euston` under Node.js, for unit tests. Data is in memory, and a database begins with the project's migrations.

import { existsSync, readdirSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import type { Cell, CloudEvent, Host } from "./index.js";

/** What is used of the package sql.js, which the project installs. */
interface Sqlite {
  exec(sql: string, parameters: Cell[], options: { useBigInt: true }): { columns: string[]; values: Cell[][] }[];
}

type Execute = (sql: string, parameters: Cell[]) => ReturnType<Host["execute"]>;

/** The events that were published. */
export const published: CloudEvent[] = [];
const databases = new Map<string, Execute>();
const buckets = new Map<string, Map<string, Uint8Array>>();
const load = async (): Promise<{ Database: new () => Sqlite }> => createRequire(join(process.cwd(), "package.json"))("sql.js")();
const sqlite = await load().catch(() => undefined);

const OUTBOX_SCHEMA = `
  CREATE TABLE IF NOT EXISTS _euston_outbox (id TEXT, type TEXT, data, source TEXT, broker TEXT, attributes TEXT);
  CREATE VIEW euston_events AS SELECT * FROM _euston_outbox WHERE 0;
  CREATE TRIGGER _euston_update INSTEAD OF UPDATE ON euston_events BEGIN SELECT 1; END;
  CREATE TRIGGER _euston_delete INSTEAD OF DELETE ON euston_events BEGIN SELECT 1; END;
  CREATE TRIGGER _euston_insert INSTEAD OF INSERT ON euston_events BEGIN
    SELECT RAISE(ABORT, 'cannot insert into euston_events: the attribute type must not be empty') WHERE coalesce(new.type, '') = '';
    SELECT RAISE(ABORT, 'cannot insert into euston_events: attributes must be a JSON object')
      WHERE json_type(nullif(new.attributes, '')) NOT IN ('object', 'null');
    INSERT INTO _euston_outbox VALUES (new.id, new.type, new.data, new.source, new.broker, new.attributes);
  END;
`;
const OWN_TABLE = /\b(TABLE|EXISTS|RENAME\s+TO)\W+euston_events\b/i;

function parse(data: Cell | undefined): unknown {
  try {
    return data instanceof Uint8Array ? data : JSON.parse(String(data));
  } catch {
    return data;
  }
}

/** A stand-in for the node's table `euston_events`: a view that stores its inserts. A database gets it at its first use. */
class Outbox {
  readonly #source: string;
  readonly #query: (sql: string) => Cell[][];
  #isUsed = false;
  #last = 0;

  constructor(label: string, query: (sql: string) => Cell[][]) {
    this.#source = `/databases/local/${label}`;
    this.#query = query;
  }

  /** To be called before `sql` runs. */
  prepare(sql: string): void {
    if (!/\beuston_events\b/i.test(sql) || OWN_TABLE.test(sql) || this.#exists("euston_events")) return;
    this.#isUsed = true;
    this.#query(OUTBOX_SCHEMA);
  }

  /** The events that were committed since the last call. */
  take(): CloudEvent[] {
    if (!this.#isUsed || !this.#exists("_euston_outbox") || this.#isInTransaction()) return [];
    return this.#query(`SELECT rowid, * FROM _euston_outbox WHERE rowid > ${this.#last} ORDER BY rowid`).map(([row, id, type, data, source, , attributes]) => {
      this.#last = Number(row);
      const required = { specversion: "1.0", id: id || crypto.randomUUID(), source: source || this.#source, type };
      return { ...JSON.parse(String(attributes || null)), ...required, data: parse(data) ?? undefined };
    });
  }

  #exists(table: string): boolean {
    return this.#query(`PRAGMA table_info(${table})`).length > 0;
  }

  #isInTransaction(): boolean {
    try {
      this.#query("BEGIN; COMMIT");
      return false;
    } catch {
      return true;
    }
  }
}

function database(label: string): Execute {
  const known = databases.get(label);
  if (known) return known;
  if (!sqlite) throw new Error("outside a cluster, the database needs a package: npm install --save-dev sql.js");
  const created = new sqlite.Database();
  const run: Execute = (sql, parameters) => {
    const [result] = created.exec(sql, parameters, { useBigInt: true });
    return { columns: result?.columns ?? [], rows: result?.values ?? [] };
  };
  const outbox = new Outbox(label, (sql) => run(sql, []).rows);
  const execute: Execute = (sql, parameters) => {
    outbox.prepare(sql);
    const result = run(sql, parameters);
    published.push(...outbox.take());
    return result;
  };
  const files = label === "default" && existsSync("migrations") ? readdirSync("migrations") : [];
  const migrations = files.filter((name) => name.endsWith(".sql") && !name.endsWith(".down.sql")).sort(new Intl.Collator("en", { numeric: true }).compare);
  for (const file of migrations) execute(readFileSync(join("migrations", file), "utf8"), []);
  databases.set(label, execute);
  return execute;
}

function bucket(name: string): Map<string, Uint8Array> {
  const entries = buckets.get(name) ?? new Map<string, Uint8Array>();
  buckets.set(name, entries);
  return entries;
}

export const host: Host = {
  execute: (label, sql, parameters) => database(label)(sql, parameters),
  counters: (label) => host.execute(label, "SELECT changes(), last_insert_rowid()", []).rows[0] as [bigint, bigint],
  get: (name, key) => bucket(name).get(key),
  set: (name, key, value) => void bucket(name).set(key, value.slice()),
  delete: (name, key) => void bucket(name).delete(key),
  increment(name, key, delta) {
    const sum = BigInt(new TextDecoder().decode(bucket(name).get(key))) + delta;
    bucket(name).set(key, new TextEncoder().encode(String(sum)));
    return sum;
  },
  keys: (name) => [...bucket(name).keys()].sort(),
  publish: async (event) => void published.push(event),
  // Node.js keeps running by itself.
  waitUntil() {},
};
