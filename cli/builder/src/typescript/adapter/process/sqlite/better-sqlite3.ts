// Replaces the package better-sqlite3, which is native code.

import type { QueryResult, Value } from "spin:sqlite/sqlite@3.0.0";
import { missingMembers, notSupported } from "../../node/missing.ts";
import { NULL, type Prepared, REMOTE, Session, toValue } from "./session.ts";

type Options = { readonly?: boolean; timeout?: number; verbose?: (sql: string) => void };
type Callable = (this: unknown, ...args: unknown[]) => unknown;

const STATE = Symbol("state");

class SqliteError extends Error {
  readonly code: string;

  constructor(message: string, code: string) {
    super(message);
    this.code = code;
  }
}
SqliteError.prototype.name = "SqliteError";

function sessionOf(database: Database): Session {
  const { session } = database[STATE];
  if (!session) throw new TypeError("The database connection is not open");
  return session;
}

function bind(names: string[], args: unknown[]): Value[] {
  const isRecord = (one: unknown): boolean => typeof one === "object" && one !== null && [Object.prototype, null].includes(Object.getPrototypeOf(one) as object);
  const [records, listed] = [args.filter(isRecord) as Record<string, unknown>[], args.filter((one) => !isRecord(one)).flat()];
  if (records.length > 1) throw new TypeError("You cannot specify named parameters in two different objects");
  const excess = listed.length - names.filter((name) => !name).length;
  if (excess !== 0) throw new RangeError(`Too ${excess > 0 ? "many" : "few"} parameter values were provided`);
  let next = 0;
  return names.map((name) => {
    if (name && !records[0]) throw new TypeError("Missing named parameters");
    if (name && !Object.hasOwn(records[0], name.slice(1))) throw new RangeError(`Missing named parameter "${name.slice(1)}"`);
    const given = name ? records[0][name.slice(1)] : listed[next++];
    const value = given === undefined ? NULL : toValue(given);
    if (!value) throw new TypeError("SQLite3 can only bind numbers, strings, bigints, buffers, and null");
    return value;
  });
}

class Statement {
  readonly database: Database;
  readonly source: string;
  readonly reader: boolean;
  readonly readonly: boolean;
  /** A call receives all rows at once. */
  readonly busy = false;
  readonly #prepared: Prepared;
  #shape: "object" | "raw" | "pluck" = "object";
  #hasBigInts: boolean;
  #bound: Value[] | undefined;

  constructor(database: Database, source: string, prepared: Prepared) {
    this.database = database;
    this.source = source;
    this.reader = prepared.returnsRows;
    this.readonly = prepared.isReadOnly;
    this.#prepared = prepared;
    this.#hasBigInts = database[STATE].hasBigInts;
  }

  #execute(args: unknown[]): QueryResult {
    if (this.#bound && args.length > 0) throw new TypeError("This statement already has bound parameters");
    this.database[STATE].log?.(this.source);
    return sessionOf(this.database).run(this.#prepared, this.#bound ?? bind(this.#prepared.parameters, args));
  }

  #rows(args: unknown[], limit?: number): unknown[] {
    if (!this.reader) throw new TypeError("This statement does not return data. Use run() instead");
    const { columns, rows } = this.#execute(args);
    const convert = (value: Value): unknown => (value.tag === "null" ? null : value.tag === "blob" ? Buffer.from(value.val) : value.tag === "integer" && !this.#hasBigInts ? Number(value.val) : value.val);
    return rows.slice(0, limit).map(({ values }) => {
      if (this.#shape === "object") return Object.fromEntries(values.map((value, index) => [columns[index], convert(value)]));
      return this.#shape === "raw" ? values.map(convert) : convert(values[0]);
    });
  }

  #toggle(shape: "raw" | "pluck", isOn: boolean): this {
    if (!this.reader) throw new TypeError(`The ${shape}() method is only for statements that return data`);
    if (isOn || this.#shape === shape) this.#shape = isOn ? shape : "object";
    return this;
  }

  run(...args: unknown[]): { changes: number; lastInsertRowid: number | bigint } {
    this.#execute(args);
    const { changes, lastInsertRowid } = sessionOf(this.database);
    const changesRows = !this.readonly && /^(INSERT|REPLACE|UPDATE|DELETE|WITH)$/.test(this.#prepared.keyword);
    return { changes: changesRows ? Number(changes) : 0, lastInsertRowid: this.#hasBigInts ? lastInsertRowid : Number(lastInsertRowid) };
  }

  get(...args: unknown[]): unknown {
    return this.#rows(args, 1)[0];
  }

  all(...args: unknown[]): unknown[] {
    return this.#rows(args);
  }

  *iterate(...args: unknown[]): Generator {
    yield* this.#rows(args);
  }

  raw(isOn = true): this {
    return this.#toggle("raw", isOn);
  }

  pluck(isOn = true): this {
    return this.#toggle("pluck", isOn);
  }

  expand(isOn = true): this {
    if (isOn) throw notSupported("Statement.expand", REMOTE);
    return this;
  }

  safeIntegers(isOn = true): this {
    return (this.#hasBigInts = isOn), this;
  }

  bind(...args: unknown[]): this {
    if (this.#bound) throw new TypeError("The bind() method can only be invoked once per statement object");
    return (this.#bound = bind(this.#prepared.parameters, args)), this;
  }

  columns(): object[] {
    return sessionOf(this.database).columnsOf(this.#prepared);
  }
}

function transactionOf(database: Database, work: Callable, mode: string): Callable {
  return function (...args) {
    const [begin, commit, undo] = database.inTransaction ? ["SAVEPOINT nested", "RELEASE nested", "ROLLBACK TO nested; RELEASE nested"] : [`BEGIN ${mode}`, "COMMIT", "ROLLBACK"];
    database.exec(begin);
    try {
      const result = work.apply(this, args);
      if (typeof (result as PromiseLike<unknown> | undefined)?.then === "function") throw new TypeError("Transaction function cannot return a promise");
      return database.exec(commit), result;
    } catch (error) {
      if (database.inTransaction) database.exec(undo);
      throw error;
    }
  };
}

class Database {
  static readonly SqliteError = SqliteError;
  readonly name: string;
  readonly readonly: boolean;
  readonly memory = false;
  readonly [STATE]: { session?: Session; hasBigInts: boolean; log?: Options["verbose"] };

  constructor(name?: string, options?: Options) {
    if (Buffer.isBuffer(name)) throw notSupported("a serialized database", REMOTE);
    this.name = name ?? "";
    this.readonly = Boolean(options?.readonly);
    const session = new Session(this.name.trim(), ({ message, code }) => new SqliteError(message, code));
    this[STATE] = { session, hasBigInts: false, log: options?.verbose };
    session.runScript(`PRAGMA foreign_keys = ON; PRAGMA busy_timeout = ${Number(options?.timeout ?? 5000)}; ${this.readonly ? "PRAGMA query_only = ON" : ""}`);
  }

  get open(): boolean {
    return this[STATE].session !== undefined;
  }

  get inTransaction(): boolean {
    return this[STATE].session?.isInTransaction ?? false;
  }

  prepare(sql: string): Statement {
    if (typeof sql !== "string") throw new TypeError("Expected first argument to be a string");
    const prepared = sessionOf(this).prepare(sql);
    if (!prepared || prepared.hasRest) throw new RangeError(`The supplied SQL string contains ${prepared ? "more than one statement" : "no statements"}`);
    return new Statement(this, sql, prepared);
  }

  exec(sql: string): this {
    this[STATE].log?.(sql);
    return sessionOf(this).runScript(sql), this;
  }

  pragma(text: string, options?: { simple?: boolean }): unknown {
    const statement = Object.assign(this.prepare(`PRAGMA ${text}`), { reader: true });
    return options?.simple ? statement.pluck().get() : statement.all();
  }

  transaction(work: Callable): Callable {
    if (typeof work !== "function") throw new TypeError("Expected first argument to be a function");
    const variants = Object.fromEntries(["", "deferred", "immediate", "exclusive"].map((mode) => [mode || "default", transactionOf(this, work, mode)]));
    for (const variant of Object.values(variants)) Object.assign(variant, variants, { database: this });
    return variants.default;
  }

  defaultSafeIntegers(isOn = true): this {
    return (this[STATE].hasBigInts = isOn), this;
  }

  /** Writes during an iteration are always allowed, and the host refuses changes of the schema table. */
  unsafeMode(): this {
    return this;
  }

  close(): this {
    this[STATE].session?.close();
    return (this[STATE].session = undefined), this;
  }
}
Object.assign(Database.prototype, missingMembers("Database", "aggregate backup function loadExtension serialize table", REMOTE));
// Drizzle tells a connection from options by this.
Object.defineProperty(Database, "name", { value: "Database" });

export default new Proxy(Database, { apply: (_, __, args: []) => new Database(...args) });
