// The module `euston` in a sandbox.

import type { Value } from "spin:sqlite/sqlite@3.0.0";
import { increment } from "wasi:keyvalue/atomics@0.2.0-draft2";
import { type Bucket, open } from "wasi:keyvalue/store@0.2.0-draft2";
import type { Cell, Host } from "../euston/index.ts";
import { connectionOf, execute, scheduler } from "#mode/database.ts";
import { waitUntil } from "#mode/exchange.ts";
import { atEnd, needRequest } from "#mode/loop.ts";
import { callHost } from "./wire.ts";

const buckets = new Map<string, Bucket>();

function withBucket<T>(name: string, action: (bucket: Bucket) => T): T {
  needRequest("the key-value store");
  return callHost(`bucket ${name}`, () => {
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
  ...scheduler,
  execute(database, sql, parameters) {
    const { columns, rows } = execute(database, sql, parameters.map(toValue));
    return { columns, rows: rows.map(({ values }) => values.map((value) => (value.tag === "null" ? null : value.val))) };
  },
  counters(database) {
    const connection = connectionOf(database);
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
