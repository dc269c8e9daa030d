// A driver's connection to the replicated database that `sqlite-files` names for a path. As with a file, all requests that use one
// connection share its transaction.

import { resolve } from "node:path";
import { Connection, type QueryResult, type Value } from "spin:sqlite/sqlite@3.0.0";
import { type Path, textOf } from "../../node/fs/mounts.ts";
import { missing } from "../../node/missing.ts";
import { payloadOf } from "../../runtime/wire.ts";
import { needRequest } from "../loop.ts";
import { charge, whenCollected } from "../memory.ts";
import { adviceFor } from "./advice.ts";
import { classify, type Failure } from "./errors.ts";
import { type Parsed, parseStatements } from "./text.ts";

export interface Prepared extends Parsed {
  returnsRows: boolean;
  isReadOnly: boolean;
  /** The text had further statements. */
  hasRest: boolean;
}

/** Why callbacks and access to the file are missing. */
export const REMOTE = "SQLite runs in the node";
export const NULL: Value = { tag: "null" };
const [PREPARED_MAX, PREPARED_LENGTH_MAX] = [512, 8192];
/** For `charge`: makes the collector find connections that the program has dropped. */
const CONNECTION_BYTES = 1 << 20;
const TRANSACTION = /^(BEGIN|SAVEPOINT|COMMIT|END|ROLLBACK|RELEASE)$/;

/** Both drivers bind every number as a real. */
export function toValue(given: unknown): Value | undefined {
  if (given === null) return NULL;
  if (typeof given === "string") return { tag: "text", val: given };
  if (typeof given === "number") return { tag: "real", val: given };
  if (ArrayBuffer.isView(given)) return { tag: "blob", val: new Uint8Array(given.buffer, given.byteOffset, given.byteLength) };
  if (typeof given !== "bigint") return undefined;
  if (BigInt.asIntN(64, given) !== given) throw new RangeError("The bound string, buffer, or bigint is too big");
  return { tag: "integer", val: given };
}

function cell(value: Value): unknown {
  return value.tag === "null" ? null : value.val;
}

function disposer(connection: Connection): () => void {
  return () => connection[Symbol.dispose]();
}

export class Session {
  isInTransaction = false;
  readonly #connection: Connection;
  readonly #toError: (failure: Failure) => Error;
  readonly #prepared = new Map<string, Prepared>();
  readonly #forget: () => void;

  constructor(path: Path, toError: (failure: Failure) => Error) {
    needRequest("the database");
    const name = textOf(path);
    const files = Object.entries(JSON.parse(process.env.EUSTON_SQLITE_FILES || "{}") as Record<string, string>);
    const label = files.find(([file]) => resolve("/app", file) === resolve(name))?.[1];
    if (label === undefined) {
      const remedy = /^(:memory:)?$/.test(name) ? "temporary databases are not supported" : adviceFor(resolve(name).replace(/^\/app\//, ""), files.map(([, used]) => used));
      throw toError(classify(`unable to open database file ${JSON.stringify(name)}: ${remedy}`));
    }
    charge(CONNECTION_BYTES);
    try {
      this.#connection = Connection.open(label);
    } catch (error) {
      throw toError(classify(`unable to open database file ${JSON.stringify(name)}: the database ${label}: ${String(payloadOf(error)?.val ?? payloadOf(error)?.tag)}`));
    }
    this.#toError = toError;
    this.#forget = whenCollected(this, disposer(this.#connection));
  }

  #attempt(sql: string, values: Value[] = []): QueryResult | undefined {
    try {
      return this.#connection.execute(sql, values);
    } catch {
      return undefined;
    }
  }

  #call(sql: string, values: Value[]): QueryResult {
    needRequest("the database");
    try {
      return this.#connection.execute(sql, values);
    } catch (error) {
      const payload = payloadOf(error);
      if (!payload) throw error;
      const keyOf = (val: string): string[] => this.#attempt("SELECT name FROM pragma_table_info(?) WHERE pk ORDER BY pk", [{ tag: "text", val }])?.rows.map((row) => String(cell(row.values[0]))) ?? [];
      this.#reviewTransaction();
      const [message] = String(payload.val ?? payload.tag).split(` in ${sql} at offset`);
      throw this.#toError(classify(payload.tag === "database-full" ? "database or disk is full" : message, keyOf));
    }
  }

  /** Some errors end a transaction, and so does the release of its first savepoint. */
  #reviewTransaction(): void {
    if (this.isInTransaction && this.#attempt("BEGIN") && this.#attempt("ROLLBACK")) this.isInTransaction = false;
  }

  /** The host has no separate step for this. EXPLAIN reports the same errors, and shows what a statement does. */
  prepare(sql: string): Prepared | undefined {
    const known = this.#prepared.get(sql);
    if (known) return known;
    const [first, second] = parseStatements(sql) as (Parsed | undefined)[];
    if (!first) return undefined;
    const isPlain = first.keyword === "EXPLAIN" || TRANSACTION.test(first.keyword);
    const program = isPlain ? [] : this.#call(`EXPLAIN ${first.text}`, first.parameters.map(() => NULL)).rows;
    const prepared = {
      ...first,
      hasRest: second !== undefined,
      // A pragma that lists something may find nothing.
      returnsRows: first.keyword === "EXPLAIN" || (first.keyword === "PRAGMA" && !first.text.includes("=")) || program.some(({ values }) => cell(values[1]) === "ResultRow"),
      isReadOnly: !program.some(({ values }) => cell(values[1]) === "Transaction" && cell(values[3]) !== 0n),
    };
    if (this.#prepared.size >= PREPARED_MAX) this.#prepared.clear();
    if (sql.length <= PREPARED_LENGTH_MAX) this.#prepared.set(sql, prepared);
    return prepared;
  }

  run({ text, keyword }: Parsed, values: Value[]): QueryResult {
    const result = this.#call(text, values);
    if (keyword === "BEGIN" || keyword === "SAVEPOINT") this.isInTransaction = true;
    else if (keyword === "COMMIT" || keyword === "END") this.isInTransaction = false;
    else if (keyword === "ROLLBACK" || keyword === "RELEASE") this.#reviewTransaction();
    if (keyword === "ALTER" || keyword === "DROP" || keyword === "ROLLBACK") this.#prepared.clear();
    return result;
  }

  runScript(sql: string): void {
    for (const statement of parseStatements(sql)) this.run(statement, statement.parameters.map(() => NULL));
  }

  /** The names of a query's columns. The host does not report their tables or declared types. */
  columnsOf({ text, parameters }: Parsed): object[] {
    const unknown = Object.fromEntries(["column", "table", "database", "type"].map((field) => [field, { get: missing(`a column's ${field}`, REMOTE) }]));
    return this.#call(`SELECT * FROM (${text}) LIMIT 0`, parameters.map(() => NULL)).columns.map((name) => Object.defineProperties({ name }, unknown));
  }

  get changes(): bigint {
    return this.#connection.changes();
  }

  get lastInsertRowid(): bigint {
    return BigInt.asIntN(64, this.#connection.lastInsertRowid());
  }

  close(): void {
    this.#forget();
    this.#connection[Symbol.dispose]();
  }
}
