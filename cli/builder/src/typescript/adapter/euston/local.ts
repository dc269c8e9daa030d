// The module `euston` under Node.js, for unit tests. Data is in memory, and a database begins with the project's migrations.

import { existsSync, readdirSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import type { Cell, CloudEvent, Host } from "./index.js";

/** What is used of the package sql.js, which the project installs. */
interface Sqlite {
  run(sql: string): void;
  exec(sql: string, parameters: Cell[], options: { useBigInt: true }): { columns: string[]; values: Cell[][] }[];
}

/** The events that were published. */
export const published: CloudEvent[] = [];
const databases = new Map<string, Sqlite>();
const buckets = new Map<string, Map<string, Uint8Array>>();
const load = async (): Promise<{ Database: new () => Sqlite }> => createRequire(join(process.cwd(), "package.json"))("sql.js")();
const sqlite = await load().catch(() => undefined);

function database(label: string): Sqlite {
  const known = databases.get(label);
  if (known) return known;
  if (!sqlite) throw new Error("outside a cluster, the database needs a package: npm install --save-dev sql.js");
  const created = new sqlite.Database();
  const files = label === "default" && existsSync("migrations") ? readdirSync("migrations") : [];
  for (const file of files.filter((name) => name.endsWith(".sql")).sort()) created.run(readFileSync(join("migrations", file), "utf8"));
  databases.set(label, created);
  return created;
}

function bucket(name: string): Map<string, Uint8Array> {
  const entries = buckets.get(name) ?? new Map<string, Uint8Array>();
  buckets.set(name, entries);
  return entries;
}

export const host: Host = {
  execute(label, sql, parameters) {
    const [result] = database(label).exec(sql, parameters, { useBigInt: true });
    return { columns: result?.columns ?? [], rows: result?.values ?? [] };
  },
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
