// SQLite's result codes, of which the host passes on only the messages.

export interface Failure {
  message: string;
  code: string;
  number: number;
  /** That of the primary code. */
  description: string;
}

const CONSTRAINT = "constraint failed";
const CODES: [pattern: RegExp, name: string, number: number, description?: string][] = [
  [/^UNIQUE constraint/, "CONSTRAINT_UNIQUE", 2067, CONSTRAINT],
  [/^NOT NULL constraint/, "CONSTRAINT_NOTNULL", 1299, CONSTRAINT],
  [/^FOREIGN KEY constraint/, "CONSTRAINT_FOREIGNKEY", 787, CONSTRAINT],
  [/^CHECK constraint/, "CONSTRAINT_CHECK", 275, CONSTRAINT],
  [/^cannot store \w+ value in/, "CONSTRAINT_DATATYPE", 3091, CONSTRAINT],
  [/^database is locked/, "BUSY", 5],
  [/^attempt to write a readonly database/, "READONLY", 8],
  [/^database or disk is full/, "FULL", 13],
  [/^unable to open database file/, "CANTOPEN", 14],
  [/^string or blob too big/, "TOOBIG", 18],
  [/^datatype mismatch/, "MISMATCH", 20],
];

/** `primaryKeyOf` returns the names of a table's key columns. */
export function classify(message: string, primaryKeyOf: (table: string) => string[] = () => []): Failure {
  const [, columns, table] = /^UNIQUE constraint failed: (([^.]+)\..*)/.exec(message) ?? [];
  if (table && primaryKeyOf(table).map((name) => `${table}.${name}`).join(", ") === columns) return { message, code: "SQLITE_CONSTRAINT_PRIMARYKEY", number: 1555, description: CONSTRAINT };
  const [pattern, name, number, description] = CODES.find(([one]) => one.test(message)) ?? [/^/, "ERROR", 1, "SQL logic error"];
  return { message, code: `SQLITE_${name}`, number, description: description ?? pattern.source.slice(1) };
}
