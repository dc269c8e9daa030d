// One outgoing request through wasi:http.

import { handle } from "wasi:http/outgoing-handler@0.2.12";
import { type FutureIncomingResponse, type IncomingResponse, type Method, OutgoingRequest } from "wasi:http/types@0.2.12";
import { atEnd, needRequest, whenReady } from "#mode/loop.ts";
import { type Chunks, type Content, type HeaderList, isWhole, once, toBytes } from "./messages.ts";
import { BodyReader, BodyWriter, fromFields, payloadOf, toFields } from "./wire.ts";

export interface Received {
  status: number;
  headers: HeaderList;
  body: Chunks;
}

/** `options` are those of `fetch`. */
export type Send = (method: string, url: URL, headers: Headers, content: Content, signal: AbortSignal, options: object) => Promise<Received>;

export function failure(url: { origin: string }, reason: string): TypeError {
  return new TypeError(`fetch failed: ${url.origin}: ${reason}`, { cause: new Error(reason) });
}

function toMethod(name: string): Method {
  return (/^(GET|HEAD|POST|PUT|DELETE|OPTIONS|PATCH)$/.test(name) ? { tag: name.toLowerCase() } : { tag: "other", val: name }) as Method;
}

function receive(incoming: IncomingResponse): Received {
  const received = { status: incoming.status(), headers: fromFields(incoming.headers()), body: new BodyReader(incoming.consume()) };
  incoming[Symbol.dispose]();
  return received;
}

/** Sets the header Content-Length, if the size is known. */
export function frameBody(method: string, headers: Headers, content: Content): Chunks | null {
  const bytes = isWhole(content) ? toBytes(content) : undefined;
  const chunks = isWhole(content) ? once(async () => bytes as Uint8Array, bytes?.length) : content;
  const size = chunks ? chunks.size : /^(POST|PUT|PATCH)$/.test(method) ? 0 : undefined;
  if (size !== undefined) headers.set("content-length", String(size));
  else if (!chunks) headers.delete("content-length");
  return chunks;
}

export interface Outgoing {
  method: string;
  isSecure: boolean;
  authority: string;
  /** With the query. */
  path: string;
  headers: HeaderList;
}

/** Sends one request, and waits for the head of its response. `onStart` gets a function that cancels that. */
export function sendToHost({ method, isSecure, authority, path, headers }: Outgoing, chunks: Chunks | null, onStart: (cancel: (reason: unknown) => void) => void): Promise<Received> {
  needRequest("an outgoing request");
  const target = { origin: `${isSecure ? "https" : "http"}://${authority}` };
  const request = new OutgoingRequest(toFields(headers));
  let writer: BodyWriter | undefined;
  let future: FutureIncomingResponse;
  try {
    request.setMethod(toMethod(method));
    request.setScheme({ tag: isSecure ? "HTTPS" : "HTTP" });
    request.setAuthority(authority);
    request.setPathWithQuery(path);
  } catch {
    request[Symbol.dispose]();
    throw failure(target, "the method or the URL is invalid");
  }
  try {
    if (chunks) writer = new BodyWriter(request.body());
    future = handle(request, undefined);
  } catch (error) {
    writer?.cancel();
    throw failure(target, payloadOf(error)?.tag ?? String(error));
  }

  return new Promise((resolve, reject) => {
    let isSettled = false;
    const settle = (outcome: () => void): void => {
      if (isSettled) return;
      isSettled = true;
      stop();
      forget();
      outcome();
      future[Symbol.dispose]();
    };
    const fail = (reason: unknown): void => settle(() => (writer?.cancel(), reject(reason)));
    const forget = atEnd(() => fail(failure(target, "the request that sent it has ended; pass work that outlasts its response to waitUntil")));
    const stop = whenReady(future.subscribe(), () => {
      const result = future.get();
      const outcome = result?.tag === "ok" ? result.val : undefined;
      if (outcome?.tag !== "ok") return fail(failure(target, outcome?.val.tag === "internal-error" ? String(outcome.val.val) : String(outcome?.val.tag)));
      settle(() => resolve(receive(outcome.val)));
    });
    onStart(fail);
    if (chunks) writer?.send(chunks).catch(fail);
  });
}

/** Sends a request of `fetch`. */
export async function sendThroughHost(method: string, url: URL, headers: Headers, content: Content, signal: AbortSignal): Promise<Received> {
  signal.throwIfAborted();
  if (url.protocol !== "http:" && url.protocol !== "https:") throw new TypeError(`fetch failed: the scheme ${url.protocol} is not supported`);
  const chunks = frameBody(method, headers, content);
  const outgoing = { method, isSecure: url.protocol === "https:", authority: url.host, path: url.pathname + url.search, headers: [...headers] };
  const received = await sendToHost(outgoing, chunks, (cancel) => signal.addEventListener("abort", () => cancel(signal.reason), { once: true }));
  if (signal.aborted) received.body.cancel(signal.reason);
  else signal.addEventListener("abort", () => received.body.cancel(signal.reason), { once: true });
  return received;
}
