// `node:sqlite`.

import type { QueryResult, Value } from "spin:sqlite/sqlite@3.0.0";
import type { Path } from "../../node/fs/mounts.ts";
import { codedError } from "../../node/http-message.ts";
import { missingMembers, notSupported } from "../../node/missing.ts";
import { NULL, type Prepared, REMOTE, Session, toValue } from "../sqlite/session.ts";

type Settings = { readBigInts?: boolean; returnArrays?: boolean; allowBareNamedParameters?: boolean; allowUnknownNamedParameters?: boolean };
type Options = Settings & { open?: boolean; readOnly?: boolean; enableForeignKeyConstraints?: boolean; timeout?: number; limits?: object };

function bind(names: string[], args: unknown[], { allowBareNamedParameters = true, allowUnknownNamedParameters }: Settings): Value[] {
  const values = names.map(() => NULL);
  const set = (index: number, given: unknown): void => {
    const value = toValue(given);
    if (!value) throw Object.assign(new TypeError(`Provided value cannot be bound to SQLite parameter ${index + 1}.`), { code: "ERR_INVALID_ARG_TYPE" });
    if (index >= names.length) throw Object.assign(codedError("ERR_SQLITE_ERROR", "column index out of range"), { errcode: 25 });
    values[index] = value;
  };
  const record = typeof args[0] === "object" && args[0] !== null && !ArrayBuffer.isView(args[0]) ? (args.shift() as object) : {};
  for (const [key, given] of Object.entries(record)) {
    const index = names.findIndex((name) => name && (name === key || (allowBareNamedParameters && name.slice(1) === key)));
    if (index >= 0) set(index, given);
    else if (!allowUnknownNamedParameters) throw codedError("ERR_INVALID_STATE", `Unknown named parameter '${key}'`);
  }
  let next = 0;
  for (const given of args) {
    while (/^[:@$]/.test(names[next] ?? "")) next++;
    set(next++, given);
  }
  return values;
}

class StatementSync {
  readonly #session: () => Session;
  readonly #prepared: Prepared;
  readonly #settings: Settings;

  constructor(session: () => Session, prepared: Prepared, settings: Settings) {
    this.#session = session;
    this.#prepared = prepared;
    this.#settings = settings;
  }

  get sourceSQL(): string {
    return this.#prepared.text;
  }

  get expandedSQL(): never {
    throw notSupported("StatementSync.expandedSQL", REMOTE);
  }

  #execute(args: unknown[]): QueryResult {
    return this.#session().run(this.#prepared, bind(this.#prepared.parameters, args, this.#settings));
  }

  #convert(value: Value): unknown {
    if (value.tag !== "integer" || this.#settings.readBigInts) return value.tag === "null" ? null : value.val;
    if (!Number.isSafeInteger(Number(value.val))) throw Object.assign(new RangeError(`Value is too large to be represented as a JavaScript number: ${value.val}`), { code: "ERR_OUT_OF_RANGE" });
    return Number(value.val);
  }

  *#rows({ columns, rows }: QueryResult): Generator {
    for (const { values } of rows) {
      const cells = values.map((value) => this.#convert(value));
      yield this.#settings.returnArrays ? cells : Object.setPrototypeOf(Object.fromEntries(cells.map((cell, index) => [columns[index], cell])), null);
    }
  }

  run(...args: unknown[]): object {
    this.#execute(args);
    const [{ changes, lastInsertRowid }, number] = [this.#session(), this.#settings.readBigInts ? BigInt : Number];
    return { lastInsertRowid: number(lastInsertRowid), changes: number(changes) };
  }

  iterate(...args: unknown[]): Generator {
    return this.#rows(this.#execute(args));
  }

  get(...args: unknown[]): unknown {
    return this.iterate(...args).next().value;
  }

  all(...args: unknown[]): unknown[] {
    return [...this.iterate(...args)];
  }

  columns(): object[] {
    return this.#prepared.returnsRows ? this.#session().columnsOf(this.#prepared) : [];
  }

  setReadBigInts(isOn: boolean): void {
    this.#settings.readBigInts = isOn;
  }

  setReturnArrays(isOn: boolean): void {
    this.#settings.returnArrays = isOn;
  }

  setAllowBareNamedParameters(isOn: boolean): void {
    this.#settings.allowBareNamedParameters = isOn;
  }

  setAllowUnknownNamedParameters(isOn: boolean): void {
    this.#settings.allowUnknownNamedParameters = isOn;
  }
}

class DatabaseSync {
  readonly #path: Path;
  readonly #options: Options;
  #session: Session | undefined;

  constructor(path: Path, options: Options = {}) {
    if (options.limits) throw notSupported("the option limits of DatabaseSync", REMOTE);
    this.#path = path;
    this.#options = options;
    if (options.open !== false) this.open();
  }

  #opened(): Session {
    if (!this.#session) throw codedError("ERR_INVALID_STATE", "database is not open");
    return this.#session;
  }

  get isOpen(): boolean {
    return this.#session !== undefined;
  }

  get isTransaction(): boolean {
    return this.#opened().isInTransaction;
  }

  open(): void {
    if (this.#session) throw codedError("ERR_INVALID_STATE", "database is already open");
    const { enableForeignKeyConstraints = true, readOnly, timeout } = this.#options;
    this.#session = new Session(this.#path, ({ message, number, description }) => Object.assign(codedError("ERR_SQLITE_ERROR", message), { errcode: number, errstr: description }));
    this.exec(`PRAGMA foreign_keys = ${Number(enableForeignKeyConstraints)}`);
    // Node.js does not wait by default, but replicas must wait for each other.
    if (timeout !== undefined) this.exec(`PRAGMA busy_timeout = ${Number(timeout)}`);
    if (readOnly) this.exec("PRAGMA query_only = ON");
  }

  exec(sql: string): void {
    this.#opened().runScript(sql);
  }

  prepare(sql: string, settings?: Settings): StatementSync {
    const prepared = this.#opened().prepare(sql);
    if (!prepared) throw codedError("ERR_INVALID_STATE", "the SQL text has no statement");
    return new StatementSync(() => this.#opened(), prepared, { ...this.#options, ...settings });
  }

  close(): void {
    this.#opened().close();
    this.#session = undefined;
  }

  [Symbol.dispose](): void {
    if (this.#session) this.close();
  }
}
Object.assign(DatabaseSync.prototype, missingMembers("DatabaseSync", "aggregate applyChangeset createSession enableLoadExtension function loadExtension location setAuthorizer", REMOTE));

export default { DatabaseSync, StatementSync, ...missingMembers("sqlite", "backup", REMOTE) };
