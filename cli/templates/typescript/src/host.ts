// Connects web-standard code to the interfaces in wit/world.wit.
// A sandbox serves many requests, so every handle is released after its use.

import { Connection, type Value } from "fermyon:spin/sqlite@2.0.0";
import { getEnvironment } from "wasi:cli/environment@0.2.12";
import { Fields, type IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam } from "wasi:http/types@0.2.12";

const READ_BYTES = 65_536n;
/** The most that one blocking write accepts. */
const WRITE_BYTES = 4096;

type Cell = string | number | bigint | Uint8Array | null;

interface App {
  fetch(request: Request, env: Record<string, string>): Response | Promise<Response>;
}

/** Runs one statement on the default database. Integers are returned as `bigint`. */
export function query(sql: string, ...parameters: Cell[]): Record<string, Cell>[] {
  const connection = Connection.open("default");
  try {
    const { columns, rows } = connection.execute(sql, parameters.map(toValue));
    return rows.map(({ values }) => Object.fromEntries(values.map((value, i) => [columns[i], value.tag === "null" ? null : value.val])));
  } catch (error) {
    throw new Error(`${sql}: ${JSON.stringify(payloadOf(error) ?? String(error))}`);
  } finally {
    connection[Symbol.dispose]();
  }
}

/** The HTTP handler for an application such as Hono's. A listener for `fetch` events would work only once per sandbox. */
export function serve(app: App) {
  return {
    async handle(incoming: IncomingRequest, out: ResponseOutparam): Promise<void> {
      const handles: Disposable[] = [incoming];
      const response = await app.fetch(toRequest(incoming, handles), Object.fromEntries(getEnvironment()));
      await respond(response, out);
      for (const handle of handles.toReversed()) handle[Symbol.dispose]();
    },
  };
}

function toValue(cell: Cell): Value {
  if (cell === null) return { tag: "null" };
  if (typeof cell === "string") return { tag: "text", val: cell };
  if (cell instanceof Uint8Array) return { tag: "blob", val: cell };
  return typeof cell === "bigint" || Number.isSafeInteger(cell) ? { tag: "integer", val: BigInt(cell) } : { tag: "real", val: cell };
}

/** The host's error, such as `{ tag: "closed" }`. */
function payloadOf(error: unknown): { tag: string } | undefined {
  return (error as { payload?: { tag: string } } | undefined)?.payload;
}

function toRequest(incoming: IncomingRequest, handles: Disposable[]): Request {
  const variant = incoming.method();
  const method = variant.tag === "other" ? variant.val : variant.tag.toUpperCase();
  const scheme = incoming.scheme()?.tag === "HTTPS" ? "https" : "http";
  const url = `${scheme}://${incoming.authority() ?? "localhost"}${incoming.pathWithQuery() ?? "/"}`;
  const fields = incoming.headers();
  handles.push(fields);
  const headers = fields.entries().map(([name, bytes]): [string, string] => [name, String.fromCharCode(...bytes)]);
  if (method === "GET" || method === "HEAD") return new Request(url, { method, headers });

  const source = incoming.consume();
  const input = source.stream();
  handles.push(source, input);
  const pull = (controller: ReadableStreamDefaultController): void => {
    try {
      controller.enqueue(input.blockingRead(READ_BYTES));
    } catch (error) {
      if (payloadOf(error)?.tag !== "closed") throw error;
      controller.close();
    }
  };
  return new Request(url, { method, headers, body: new ReadableStream({ pull }, { highWaterMark: 0 }) });
}

async function respond(response: Response, out: ResponseOutparam): Promise<void> {
  const fields = new Fields();
  response.headers.forEach((value, name) => {
    try {
      fields.append(
        name,
        Uint8Array.from(value, (character) => character.charCodeAt(0)),
      );
    } catch (error) {
      // The host sets the headers of the connection itself, such as Transfer-Encoding.
      if (payloadOf(error)?.tag !== "forbidden") throw error;
    }
  });
  const outgoing = new OutgoingResponse(fields);
  outgoing.setStatusCode(response.status);
  const body = outgoing.body();
  ResponseOutparam.set(out, { tag: "ok", val: outgoing });

  const output = body.write();
  const reader = response.body?.getReader();
  try {
    for (let chunk = await reader?.read(); chunk?.value; chunk = await reader?.read()) {
      for (let at = 0; at < chunk.value.length; at += WRITE_BYTES) output.blockingWriteAndFlush(chunk.value.subarray(at, at + WRITE_BYTES));
    }
  } catch (error) {
    // The client has left.
    if (payloadOf(error)?.tag !== "closed") throw error;
    await reader?.cancel();
    output[Symbol.dispose]();
    return body[Symbol.dispose]();
  }
  output[Symbol.dispose]();
  try {
    OutgoingBody.finish(body, undefined);
  } catch (error) {
    // A response to HEAD has a Content-Length but no body.
    if (reader) throw error;
  }
}
