// Replaces the package sqlite3, which is native code. A connection runs its operations in the order of their calls.

import { EventEmitter } from "node:events";
import { resolve } from "node:path";
import type { Value } from "spin:sqlite/sqlite@3.0.0";
import { missingMembers, notSupported } from "../../node/missing.ts";
import { NULL, type Prepared, REMOTE, Session } from "./session.ts";
import { bind, CONSTANTS, type Row, rowsOf, sqliteError, toParameters } from "./sqlite3-values.ts";

type Callback = (this: unknown, error: Error | null, result?: unknown) => void;
/** `action` returns the arguments of `done` after the first. */
type Operation = { action: (session: Session) => unknown[]; done: (error: Error | null, ...results: unknown[]) => void; mayWrite?: () => boolean };

const LOCK_POLL_MS = 2;
const BUSY_TIMEOUT_MS = 1000;
/** The node prepares such a statement only when it is the connection's turn. */
const WRITE = /^(?!\s*(SELECT|VALUES|EXPLAIN)\b).*\b(INSERT|REPLACE|UPDATE|DELETE|CREATE|ALTER|DROP|REINDEX|ANALYZE|VACUUM)\b/is;
/** The connections that have a transaction. */
const writers = new Set<Queue>();

/** Removes the last argument if it is a function. */
function takeCallback(args: unknown[]): Callback | undefined {
  return typeof args.at(-1) === "function" ? (args.pop() as Callback) : undefined;
}

/** Without a callback, an error becomes an event. */
function reporter(target: EventEmitter, callback?: Callback): Operation["done"] {
  return (error, ...results) => (callback ? callback.call(target, error, ...(results as [])) : error && target.emit("error", error));
}

class Queue {
  session?: Session;
  busyTimeout = BUSY_TIMEOUT_MS;
  readonly #path: string;
  readonly #operations: Operation[] = [];

  constructor(path: string) {
    this.#path = resolve(path);
  }

  add(operation: Operation): void {
    if (this.#operations.push(operation) === 1) setImmediate(() => this.#advance(performance.now()));
  }

  #advance(since: number): void {
    const [{ action, done, mayWrite }] = this.#operations;
    // A wait in the node would block the code that ends the other transaction.
    const isBlocked = [...writers].some((other) => other !== this && other.#path === this.#path) && mayWrite?.();
    if (isBlocked && performance.now() - since < this.busyTimeout) return void setTimeout(() => this.#advance(since), LOCK_POLL_MS);
    let outcome: Parameters<Operation["done"]>;
    try {
      if (isBlocked) throw sqliteError(CONSTANTS.BUSY, "database is locked");
      outcome = [null, ...action(this.session ?? (CLOSED as Session))];
    } catch (error) {
      outcome = [error as Error];
    }
    writers[this.session?.isInTransaction ? "add" : "delete"](this);
    this.#operations.shift();
    if (this.#operations.length > 0) setImmediate(() => this.#advance(performance.now()));
    done(...outcome);
  }
}

const CLOSED: unknown = new Proxy({}, { get: () => { throw sqliteError(CONSTANTS.MISUSE, "Database is closed"); } });
const queues = new WeakMap<object, Queue>();
const queueOf = (database: Database): Queue => queues.get(database) as Queue;

class Statement extends EventEmitter {
  readonly sql: string;
  lastID?: number;
  changes?: number;
  readonly #queue: Queue;
  #prepared?: Prepared;
  #values: Value[] = [];
  /** Those that `get` has yet to return. */
  #rows?: Row[];

  constructor(database: Database, sql: string, callback?: Callback) {
    super();
    if (typeof sql !== "string") throw new TypeError("SQL query expected");
    [this.sql, this.#queue] = [sql, queueOf(database)];
    const action = (session: Session): [] => {
      this.#prepared = session.prepare(sql);
      if (!this.#prepared) throw sqliteError(CONSTANTS.MISUSE, "the text has no statement");
      return (this.#values = this.#prepared.parameters.map(() => NULL)), [];
    };
    this.#queue.add({ action, mayWrite: () => WRITE.test(sql), done: reporter(this, callback) });
  }

  /** Skips the operation if the statement could not be prepared, which has been reported. */
  #add(args: unknown[], action: (execute: () => Row[], session: Session) => unknown[], done = reporter(this, takeCallback(args))): this {
    const parameters = toParameters(args);
    const run = (session: Session): unknown[] => {
      const prepared = this.#prepared;
      if (!prepared) return [];
      if (parameters.length > 0) [this.#values, this.#rows] = [bind(prepared.parameters, parameters), undefined];
      return action(() => rowsOf(session.run(prepared, this.#values)), session);
    };
    const mayWrite = (): boolean => this.#prepared !== undefined && (!this.#prepared.isReadOnly || /^(BEGIN|SAVEPOINT)$/.test(this.#prepared.keyword));
    this.#queue.add({ action: run, mayWrite, done: (...outcome) => this.#prepared && done(...outcome) });
    return this;
  }

  bind(...args: unknown[]): this {
    return this.#add(args, () => []);
  }

  run(...args: unknown[]): this {
    return this.#add(args, (execute, session) => {
      execute();
      return ([this.lastID, this.changes] = [Number(session.lastInsertRowid), Number(session.changes)]), [];
    });
  }

  get(...args: unknown[]): this {
    return this.#add(args, (execute) => (this.#rows ??= execute()).splice(0, 1));
  }

  all(...args: unknown[]): this {
    return this.#add(args, (execute) => [execute()]);
  }

  each(...args: unknown[]): this {
    const [last, first] = [takeCallback(args), takeCallback(args)];
    const [onRow, onEnd] = first ? [first, last] : [last];
    return this.#add(args, (execute) => [execute()], (error, rows = []) => {
      if (error) reporter(this, onRow)(error);
      for (const row of rows as Row[]) onRow?.call(this, null, row);
      onEnd?.call(this, null, (rows as Row[]).length);
    });
  }

  map(...args: unknown[]): this {
    const done = reporter(this, takeCallback(args));
    const entry = (row: Row, [key, value, ...more] = Object.values(row)): [string, unknown] => [String(key), more.length > 0 ? row : value];
    return this.#add(args, (execute) => [Object.fromEntries(execute().map((row) => entry(row)))], done);
  }

  reset(callback?: Callback): this {
    return this.#add([], () => ((this.#rows = undefined), []), reporter(this, callback));
  }

  finalize(callback?: () => void): this {
    this.#queue.add({ action: () => [], done: () => callback?.call(this) });
    return this;
  }
}

class Database extends EventEmitter {
  readonly filename: string;
  readonly mode: number;

  constructor(filename: string, ...args: unknown[]) {
    super();
    if (typeof filename !== "string") throw new TypeError("String expected");
    const [report, queue] = [reporter(this, takeCallback(args)), new Queue(filename)];
    [this.filename, this.mode] = [filename, typeof args[0] === "number" ? args[0] : CONSTANTS.OPEN_READWRITE | CONSTANTS.OPEN_CREATE | CONSTANTS.OPEN_FULLMUTEX];
    queues.set(this, queue);
    const action = (): [] => {
      queue.session = new Session(filename, ({ number, message }) => sqliteError(number, message));
      return queue.session.runScript(`PRAGMA foreign_keys = OFF; PRAGMA busy_timeout = ${BUSY_TIMEOUT_MS}; ${this.mode & CONSTANTS.OPEN_READONLY ? "PRAGMA query_only = ON" : ""}`), [];
    };
    queue.add({ action, done: (error) => (report(error), error || this.emit("open")) });
  }

  get open(): boolean {
    return queueOf(this).session !== undefined;
  }

  prepare(sql: string, ...args: unknown[]): Statement {
    const callback = args.findLast((one) => typeof one === "function") as Callback | undefined;
    const statement: Statement = new Statement(this, sql, callback && ((error) => error && callback.call(statement, error)));
    return args.length > 0 ? statement.bind(...args) : statement;
  }

  exec(sql: string, callback?: Callback): this {
    queueOf(this).add({ action: (session) => (session.runScript(sql), []), mayWrite: () => true, done: reporter(this, callback) });
    return this;
  }

  close(callback?: Callback): this {
    const [queue, report] = [queueOf(this), reporter(this, callback)];
    queue.add({ action: (session) => (session.close(), (queue.session = undefined), []), done: (error) => (report(error), error || this.emit("close")) });
    return this;
  }

  wait(callback?: Callback): this {
    return queueOf(this).add({ action: () => [], done: reporter(this, callback) }), this;
  }

  serialize(work?: () => void): this {
    return work?.call(this), this;
  }

  parallelize(work?: () => void): this {
    return this.serialize(work);
  }

  configure(option: string, value: unknown): this {
    if (option !== "busyTimeout") throw notSupported(`the option ${option} of sqlite3`, REMOTE);
    const queue = queueOf(this);
    queue.add({ action: (session) => (session.runScript(`PRAGMA busy_timeout = ${(queue.busyTimeout = Number(value))}`), []), done: reporter(this) });
    return this;
  }

  override on(event: string, listener: (...args: never[]) => void): this {
    if (["trace", "profile", "change"].includes(event)) this.configure(event, true);
    return super.on(event, listener as () => void);
  }
}
for (const name of ["run", "get", "all", "each", "map"] as const) {
  Object.assign(Database.prototype, {
    [name](this: Database, sql: string, ...args: unknown[]): Database {
      const callback = args.findLast((one) => typeof one === "function") as Callback | undefined;
      return new Statement(this, sql, callback && ((error) => error && callback(error)))[name](...args), this;
    },
  });
}
Object.assign(Database.prototype, missingMembers("Database", "backup interrupt loadExtension", REMOTE));

const cached = {
  objects: {} as Record<string, Database>,
  // Callers use `new`, which a method does not allow.
  Database: function (filename: string, ...args: unknown[]): Database {
    const known = cached.objects[resolve(filename)] as Database | undefined;
    return known?.wait(takeCallback(args)) ?? (cached.objects[resolve(filename)] = new Database(filename, ...args));
  },
};

const sqlite3 = { ...CONSTANTS, Database, Statement, cached, verbose: (): object => sqlite3 };
export default sqlite3;
