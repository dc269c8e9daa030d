// The module `euston`: the replicated database, the key-value store and events.

import { host } from "#host";

/** An integer is a `number` if that holds it exactly, and otherwise a `bigint`. */
export type Cell = string | number | bigint | Uint8Array | null;
/** A boolean is stored as 0 or 1. */
export type Parameter = Cell | boolean;
export type Row = Record<string, Cell>;

export interface CloudEvent {
  specversion: "1.0";
  id: string;
  type: string;
  source: string;
  data?: unknown;
  [attribute: string]: unknown;
}

/** What a sandbox provides, and local.ts in its place. */
export interface Host {
  execute(database: string, sql: string, parameters: Cell[]): { columns: string[]; rows: Cell[][] };
  /** The rows that the last statement changed, and the last inserted row's ID. */
  counters(database: string): [bigint, bigint];
  /** Runs `action`, at once or after the transaction of a concurrent task that is in its way. */
  whenUnlocked?<T>(database: string, action: () => T): T | Promise<T>;
  /** Runs `action` as a task of its own, so that concurrent tasks stay outside its transaction. */
  asTask?<T>(action: () => T): T;
  get(bucket: string, key: string): Uint8Array | undefined;
  set(bucket: string, key: string, value: Uint8Array): void;
  delete(bucket: string, key: string): void;
  increment(bucket: string, key: string, delta: bigint): bigint;
  keys(bucket: string): string[];
  publish(event: CloudEvent): Promise<void>;
  waitUntil(work: Promise<unknown>): void;
}

const { whenUnlocked = <T>(_: string, action: () => T): T => action(), asTask = <T>(action: () => T): T => action() } = host;

function narrow<T>(value: T): T | number {
  return typeof value === "bigint" && Number.isSafeInteger(Number(value)) ? Number(value) : value;
}

function toCell(value: unknown, index: number): Cell {
  if (typeof value === "boolean") return Number(value);
  if (typeof value === "bigint" && BigInt.asIntN(64, value) !== value) throw new RangeError(`parameter ${index + 1} does not fit in 64 bits`);
  if (value === null || value instanceof Uint8Array || ["string", "number", "bigint"].includes(typeof value)) return value as Cell;
  throw new TypeError(`parameter ${index + 1} is ${value === undefined ? "undefined" : `of type ${typeof value}`}; use a string, number, bigint, boolean, Uint8Array or null`);
}

/** A SQLite database. A transaction belongs to the request that began it, and is rolled back if that leaves it open. */
export class Database {
  readonly label: string;

  constructor(label: string) {
    this.label = label;
  }

  #execute(sql: string, parameters: unknown[]): { columns: string[]; rows: Cell[][] } {
    const { columns, rows } = host.execute(this.label, sql, parameters.map(toCell));
    return { columns, rows: rows.map((row) => row.map(narrow)) };
  }

  /** Runs one statement, with a parameter for each `?`, and returns its rows. */
  query<T = Row>(sql: string, ...parameters: Parameter[]): T[] {
    const { columns, rows } = this.#execute(sql, parameters);
    return rows.map((row) => Object.fromEntries(row.map((cell, index) => [columns[index], cell])) as T);
  }

  /** Runs one statement that writes. */
  run(sql: string, ...parameters: Parameter[]): { changes: number; lastInsertRowid: number | bigint } {
    this.#execute(sql, parameters);
    const [changes, rowid] = host.counters(this.label);
    return { changes: Number(changes), lastInsertRowid: narrow(rowid) };
  }

  /** Commits when `work` returns or its promise resolves, and rolls back otherwise. Transactions cannot nest. An `async` function waits for other ones. */
  transaction<T>(work: () => T): T {
    const run = (): T => this.#transaction(work);
    return asTask(() => (work.constructor.name === "AsyncFunction" ? (whenUnlocked(this.label, run) as T) : run()));
  }

  #transaction<T>(work: () => T): T {
    const commit = <R>(result: R): R => (this.#execute("COMMIT", []), result);
    const rollBack = (error: unknown): never => {
      try {
        this.#execute("ROLLBACK", []);
      } catch {
        // Some errors end the transaction themselves.
      }
      throw error;
    };
    this.#execute("BEGIN", []);
    try {
      const result = work();
      return result instanceof Promise ? (result.then(commit).catch(rollBack) as T) : commit(result);
    } catch (error) {
      return rollBack(error);
    }
  }

  /** The driver for Drizzle: `drizzle(db.proxy)`, from `drizzle-orm/sqlite-proxy`. */
  readonly proxy = async (sql: string, parameters: unknown[], method: string): Promise<{ rows: unknown[] }> => {
    const { rows } = await whenUnlocked(this.label, () => this.#execute(sql, parameters));
    return { rows: method === "get" ? (rows[0] as Cell[]) : rows };
  };
}

/** A bucket of the key-value store. */
export class Bucket {
  readonly name: string;

  constructor(name: string) {
    this.name = name;
  }

  get(key: string): string | undefined {
    const bytes = this.getBytes(key);
    return bytes && new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);
  }

  getBytes(key: string): Uint8Array | undefined {
    return host.get(this.name, key);
  }

  set(key: string, value: string | Uint8Array): void {
    if (typeof value !== "string" && !(value instanceof Uint8Array)) throw new TypeError(`the value of ${key} must be a string or a Uint8Array`);
    host.set(this.name, key, typeof value === "string" ? new TextEncoder().encode(value) : value);
  }

  delete(key: string): void {
    host.delete(this.name, key);
  }

  /** Adds atomically to a decimal integer, and returns the sum. A missing key counts as 0. */
  increment(key: string, delta = 1): number {
    return Number(host.increment(this.name, key, BigInt(delta)));
  }

  keys(): string[] {
    return host.keys(this.name);
  }
}

export const db: Database = new Database("default");
export const kv: Bucket = new Bucket("default");

/** Publishes an event with JSON data, and resolves when the broker has stored it. `attributes` may set `source`, `id` and others. */
export function publish(type: string, data?: unknown, attributes: Record<string, string> = {}): Promise<void> {
  return host.publish({ specversion: "1.0", id: crypto.randomUUID(), source: "/", datacontenttype: "application/json", ...attributes, type, data });
}

/** Keeps the request running after its response, until `work` settles. */
export function waitUntil(work: Promise<unknown>): void {
  host.waitUntil(work);
}
