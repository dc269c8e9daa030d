// Sends a request on a socket of its own, for the options that wasi:http does not have.

import { currentContext } from "euston:engine";
import { traceHeaders } from "euston:process/server@0.1.0";
import type { Duplex } from "node:stream";
import type { Chunks, Content } from "../../runtime/messages.ts";
import { frameBody, type Received } from "../../runtime/send.ts";
import { formatHeaders, parseHeaders } from "../headers.ts";
import { readResponse } from "./http1.ts";

async function writeRequest(socket: Duplex, head: string, body: Chunks | null, length: string | null): Promise<void> {
  // The reader reports a closed connection.
  const write = (...parts: (string | Uint8Array)[]): Promise<unknown> => new Promise((done) => socket.write(Buffer.concat(parts.map((part) => (typeof part === "string" ? Buffer.from(part, "latin1") : part))), done));
  await write(head);
  if (!body) return;
  let rest = Number(length ?? Infinity);
  for (let chunk = await body.read(); chunk; chunk = await body.read()) {
    if (socket.destroyed) return body.cancel();
    if (!((rest -= chunk.length) >= 0)) break;
    if (chunk.length > 0) await (length === null ? write(`${chunk.length.toString(16)}\r\n`, chunk, "\r\n") : write(chunk));
  }
  if (length === null) await write("0\r\n\r\n");
  else if (rest !== 0) throw new Error("the request's body does not have the size of its Content-Length");
}

export async function sendOnSocket(socket: Duplex, method: string, url: URL, given: Headers, content: Content, signal: AbortSignal): Promise<Received> {
  const chunks = socket.on("error", () => {})[Symbol.asyncIterator]();
  const cancel = (reason?: unknown): void => void socket.destroy(reason as Error);
  try {
    signal.throwIfAborted();
    signal.addEventListener("abort", () => cancel(signal.reason));
    if (!/^[A-Z-]+$/.test(method)) throw new TypeError(`the method ${JSON.stringify(method)} is invalid`);
    const headers = new Headers(given);
    const body = frameBody(method, headers, content);
    const { request } = currentContext();
    if (request && !headers.has("traceparent")) for (const [name, value] of parseHeaders(traceHeaders(request.id))) headers.set(name, value);
    if (!headers.has("host")) headers.set("host", url.host);
    headers.set("connection", "close");
    headers.delete("transfer-encoding");
    if (body && !headers.has("content-length")) headers.set("transfer-encoding", "chunked");
    const head = `${method} ${url.pathname}${url.search} HTTP/1.1\n${formatHeaders([...headers])}\n`.replaceAll("\n", "\r\n");
    writeRequest(socket, head, body, headers.get("content-length")).catch(cancel);
    return await readResponse({ read: async () => (await chunks.next()).value as Uint8Array | undefined, cancel }, method);
  } catch (error) {
    cancel();
    throw error;
  }
}
