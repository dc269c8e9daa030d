// Each request has its own connections to databases.

import { Connection, type QueryResult, type Value } from "spin:sqlite/sqlite@3.0.0";
import { callHost } from "../runtime/wire.ts";
import { atEnd, needRequest } from "./loop.ts";

const connections = new Map<string, { connection: Connection; mayHaveTransaction: boolean }>();

/** No other request runs in the sandbox. */
export const scheduler = {};

function connect(database: string): { connection: Connection; mayHaveTransaction: boolean } {
  needRequest("the database");
  const known = connections.get(database);
  if (known) return known;
  const state = { connection: callHost(`cannot open the database ${database}`, () => Connection.open(database)), mayHaveTransaction: false };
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

export function connectionOf(database: string): Connection {
  return connect(database).connection;
}

export function execute(database: string, sql: string, parameters: Value[]): QueryResult {
  const state = connect(database);
  const result = callHost("SQLite", () => state.connection.execute(sql, parameters));
  state.mayHaveTransaction = !/^(COMMIT|ROLLBACK)$/i.test(sql) && (state.mayHaveTransaction || /\b(BEGIN|SAVEPOINT)\b/i.test(sql));
  return result;
}
