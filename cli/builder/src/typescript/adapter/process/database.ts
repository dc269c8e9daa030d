// Keeps the transactions of concurrent requests apart. A call blocks the whole process, so none may wait in the host for a
// transaction of the same process: while one is open, other requests read on a second connection, and their writes wait here or fail.

import { currentContext } from "euston:engine";
import { Connection, type QueryResult, type Value } from "spin:sqlite/sqlite@3.0.0";
import { callHost } from "../runtime/wire.ts";
import { derive, ROOT, runIn } from "./context.ts";
import type { Exchange } from "./exchange.ts";
import { needRequest } from "./loop.ts";
import { Immediate, now, Timeout } from "./timers.ts";

/** The host's limits for a wait, and for an idle transaction. */
const [WAIT_MILLISECONDS, IDLE_MILLISECONDS] = [10_000, 30_000];
/** For an idle transaction whose request has ended. */
const ABANDONED_MILLISECONDS = 5000;
const WAITERS_MAX = 10_000;
const KEYWORD = /^(?:[\s;]|--[^\n]*\n|\/\*(?:[^*]|\*(?!\/))*\*\/)*(\w*)/;

class LockedError extends Error {
  readonly code = "SQLITE_BUSY";
}

function currentOwner(): object {
  const { task, request } = currentContext();
  return task ?? request ?? ROOT;
}

class Database {
  readonly #label: string;
  readonly #main: Connection;
  #reader: Connection | undefined;
  #transaction: { owner: object; lastUse: number; watchdog: Timeout } | undefined;
  /** The owners that have not yet ended a transaction that was taken from them. Their statements would otherwise commit one by one. */
  readonly #revoked = new WeakSet<object>();
  readonly #waiters = new Set<() => void>();
  #isDriverCall = false;

  constructor(label: string) {
    this.#label = label;
    this.#main = this.#open();
  }

  #open(): Connection {
    return callHost(`cannot open the database ${this.#label}`, () => Connection.open(this.#label));
  }

  get isHeldByCaller(): boolean {
    return this.#transaction?.owner === currentOwner();
  }

  get connection(): Connection {
    if (!this.#transaction || this.isHeldByCaller) return this.#main;
    if (this.#reader) return this.#reader;
    const reader = this.#open();
    callHost("SQLite", () => reader.execute("PRAGMA query_only = ON", []));
    return (this.#reader = reader);
  }

  execute(sql: string, parameters: Value[]): QueryResult {
    const keyword = (KEYWORD.exec(sql) as RegExpExecArray)[1].toUpperCase();
    const run = (): QueryResult => callHost("SQLite", () => this.connection.execute(sql, parameters));
    const begins = keyword === "BEGIN" || keyword === "SAVEPOINT";
    const ends = /^(COMMIT|END|ROLLBACK)$/.test(keyword) && !/\bTO\b/i.test(sql);
    if (this.#revoked.has(currentOwner())) {
      if (ends || keyword === "BEGIN") this.#revoked.delete(currentOwner());
      if (ends && keyword === "ROLLBACK") return { columns: [], rows: [] };
      if (keyword !== "BEGIN") throw new Error("SQLite: the transaction was rolled back, because it was idle or its request had ended");
    }
    if (this.#transaction && !this.isHeldByCaller) return this.#read(begins || (keyword === "PRAGMA" && /=|query_only/i.test(sql)) ? undefined : run);
    if (this.#transaction) this.#transaction.lastUse = now();
    try {
      const result = run();
      if (begins && !this.#transaction) this.#hold();
      else if (ends || (/^(RELEASE|COMMIT|END|ROLLBACK)$/.test(keyword) && this.#hasEnded())) this.#release();
      return result;
    } catch (error) {
      if (this.#transaction && this.#hasEnded()) this.#release();
      throw error;
    }
  }

  #read(run?: () => QueryResult): QueryResult {
    try {
      if (run) return run();
    } catch (error) {
      if (!String(error).includes("readonly database")) throw error;
    }
    throw new LockedError("SQLite: database is locked by a transaction of this process that is at an await. To wait for it, write in `await db.transaction(async () => ...)`");
  }

  #succeeds(sql: string): boolean {
    try {
      return Boolean(this.#main.execute(sql, []));
    } catch {
      return false;
    }
  }

  /** Some errors end a transaction, and so does the release of its first savepoint. */
  #hasEnded(): boolean {
    return this.#succeeds("BEGIN") && this.#succeeds("ROLLBACK");
  }

  #hold(): void {
    const owner = currentOwner();
    const request = currentContext().request as Exchange | undefined;
    const revoke = (): void => {
      if (this.#transaction !== transaction) return;
      console.warn("A transaction was still open after its request or an idle period, and was rolled back.");
      this.#succeeds("ROLLBACK");
      this.#revoked.add(owner);
      this.#release();
    };
    const check = (): unknown => now() - transaction.lastUse > (request?.isReleased ? ABANDONED_MILLISECONDS : IDLE_MILLISECONDS) && revoke();
    const transaction = (this.#transaction = { owner, lastUse: now(), watchdog: new Timeout(check, 1000, [], true).unref() });
    // `db.transaction` and drivers end their transactions themselves, also after the client has left.
    if (owner !== request || this.#isDriverCall || request.isReleased) return;
    const earlier = request.onRelease;
    request.onRelease = () => (earlier?.(), process.nextTick(revoke));
  }

  #release(): void {
    this.#transaction?.watchdog.close();
    this.#transaction = undefined;
    if (this.#waiters.size === 0) return;
    void new Immediate(() => {
      for (const resume of this.#waiters) {
        if (this.#transaction) return;
        resume();
      }
    });
  }

  #asDriver<T>(action: () => T): T {
    this.#isDriverCall = true;
    try {
      return action();
    } finally {
      this.#isDriverCall = false;
    }
  }

  whenUnlocked<T>(action: () => T): T | Promise<T> {
    try {
      // Earlier waiters go first.
      if (this.#transaction || this.#waiters.size === 0) return this.#asDriver(action);
    } catch (error) {
      if (!(error instanceof LockedError) || this.#waiters.size >= WAITERS_MAX) throw error;
    }
    const context = currentContext();
    return new Promise((resolve, reject) => {
      const timer = new Timeout(() => (this.#waiters.delete(resume), reject(new LockedError("SQLite: database is locked"))), WAIT_MILLISECONDS);
      const resume = (): void => {
        this.#waiters.delete(resume);
        timer.close();
        resolve(runIn(context, async () => this.#asDriver(action)));
      };
      this.#waiters.add(resume);
    });
  }
}

const databases = new Map<string, Database>();

function named(label: string): Database {
  needRequest("the database");
  const database = databases.get(label) ?? new Database(label);
  databases.set(label, database);
  return database;
}

export function connectionOf(label: string): Connection {
  return named(label).connection;
}

export function execute(label: string, sql: string, parameters: Value[]): QueryResult {
  return named(label).execute(sql, parameters);
}

export const scheduler = {
  whenUnlocked: <T>(label: string, action: () => T): T | Promise<T> => named(label).whenUnlocked(action),
  asTask: <T>(action: () => T): T => ([...databases.values()].some((database) => database.isHeldByCaller) ? action() : runIn(derive({ task: {} }), action)),
};
