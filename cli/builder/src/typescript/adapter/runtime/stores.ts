// The module `euston` in a sandbox. Each request has its own connections.

import { Connection, type Value } from "spin:sqlite/sqlite@3.0.0";
import { increment } from "wasi:keyvalue/atomics@0.2.0-draft2";
import { type Bucket, open } from "wasi:keyvalue/store@0.2.0-draft2";
import type { Cell, Host } from "../euston/index.ts";
import { waitUntil } from "./exchange.ts";
import { atEnd, needRequest } from "./loop.ts";
import { payloadOf } from "./wire.ts";

const connections = new Map<string, { connection: Connection; mayHaveTransaction: boolean }>();
const buckets = new Map<string, Bucket>();

/** Turns the host's error into one with a message and the caller's stack. */
function call<T>(subject: string, action: () => T): T {
  try {
    return action();
  } catch (error) {
    const payload = payloadOf(error);
    throw payload ? new Error(`${subject}: ${String(payload.val ?? payload.tag)}`) : error;
  }
}

function connect(database: string): { connection: Connection; mayHaveTransaction: boolean } {
  needRequest("the database");
  const known = connections.get(database);
  if (known) return known;
  const state = { connection: call(`cannot open the database ${database}`, () => Connection.open(database)), mayHaveTransaction: false };
  connections.set(database, state);
  atEnd(() => {
    connections.delete(database);
    try {
      if (!state.mayHaveTransaction) return;
      state.connection.execute("ROLLBACK", []);
      console.warn("A transaction was still open at the end of its request, and was rolled back.");
    } catch {
      // None was open.
    } finally {
      state.connection[Symbol.dispose]();
    }
  });
  return state;
}

function withBucket<T>(name: string, action: (bucket: Bucket) => T): T {
  needRequest("the key-value store");
  return call(`bucket ${name}`, () => {
    const bucket = buckets.get(name) ?? open(name);
    if (!buckets.has(name)) atEnd(() => void (buckets.delete(name), bucket[Symbol.dispose]()));
    buckets.set(name, bucket);
    return action(bucket);
  });
}

function toValue(cell: Cell): Value {
  if (cell === null) return { tag: "null" };
  if (typeof cell === "string") return { tag: "text", val: cell };
  if (cell instanceof Uint8Array) return { tag: "blob", val: cell };
  return typeof cell === "bigint" || Number.isSafeInteger(cell) ? { tag: "integer", val: BigInt(cell) } : { tag: "real", val: cell };
}

export const host: Host = {
  execute(database, sql, parameters) {
    const state = connect(database);
    const { columns, rows } = call("SQLite", () => state.connection.execute(sql, parameters.map(toValue)));
    state.mayHaveTransaction = !/^(COMMIT|ROLLBACK)$/i.test(sql) && (state.mayHaveTransaction || /\b(BEGIN|SAVEPOINT)\b/i.test(sql));
    return { columns, rows: rows.map(({ values }) => values.map((value) => (value.tag === "null" ? null : value.val))) };
  },
  counters(database) {
    const { connection } = connect(database);
    return [connection.changes(), BigInt.asIntN(64, connection.lastInsertRowid())];
  },
  get: (name, key) => withBucket(name, (bucket) => bucket.get(key)),
  set: (name, key, value) => withBucket(name, (bucket) => bucket.set(key, value)),
  delete: (name, key) => withBucket(name, (bucket) => bucket.delete(key)),
  increment: (name, key, delta) => withBucket(name, (bucket) => increment(bucket, key, delta)),
  keys: (name) =>
    withBucket(name, (bucket) => {
      const keys: string[] = [];
      let cursor: string | undefined;
      do {
        const page = bucket.listKeys(cursor);
        keys.push(...page.keys);
        cursor = page.cursor;
      } while (cursor !== undefined);
      return keys;
    }),
  async publish(event) {
    const sink = process.env.K_SINK;
    if (!sink) throw new Error("cannot publish an event, because K_SINK is not set; add [events] to euston.toml");
    const response = await fetch(sink, { method: "POST", headers: { "content-type": "application/cloudevents+json" }, body: JSON.stringify(event) });
    const text = await response.text();
    if (!response.ok) throw new Error(`cannot publish the event ${event.type}: the broker responded with ${response.status} ${text}`);
  },
  waitUntil,
};
