// `fetch`. The engine's version follows no redirects, never releases its handles, and traps on some network errors.

import { handle } from "wasi:http/outgoing-handler@0.2.12";
import { type FutureIncomingResponse, type IncomingResponse, type Method, OutgoingRequest } from "wasi:http/types@0.2.12";
import { STATUS_CODES } from "unenv/node/http";
import { atEnd, needRequest, whenReady } from "./loop.ts";
import { type Content, fill, type HeaderList, isWhole, once, Request, Response, takeContent, toBytes, toStream } from "./messages.ts";
import { BodyReader, BodyWriter, fromFields, payloadOf, toFields } from "./wire.ts";

const REDIRECTS_MAX = 20;

export interface Received {
  status: number;
  headers: HeaderList;
  body: BodyReader;
}

function failure(url: URL, reason: string): TypeError {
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

/** Sends one request, and waits for the head of its response. */
export async function send(method: string, url: URL, headers: Headers, content: Content, signal?: AbortSignal): Promise<Received> {
  needRequest("an outgoing request");
  signal?.throwIfAborted();
  if (url.protocol !== "http:" && url.protocol !== "https:") throw new TypeError(`fetch failed: the scheme ${url.protocol} is not supported`);
  const bytes = isWhole(content) ? toBytes(content) : undefined;
  const chunks = isWhole(content) ? once(async () => bytes as Uint8Array, bytes?.length) : content;
  const size = chunks ? chunks.size : /^(POST|PUT|PATCH)$/.test(method) ? 0 : undefined;
  if (size !== undefined) headers.set("content-length", String(size));
  else if (!chunks) headers.delete("content-length");

  const request = new OutgoingRequest(toFields([...headers]));
  let writer: BodyWriter | undefined;
  let future: FutureIncomingResponse;
  try {
    request.setMethod(toMethod(method));
    request.setScheme({ tag: url.protocol === "https:" ? "HTTPS" : "HTTP" });
    request.setAuthority(url.host);
    request.setPathWithQuery(url.pathname + url.search);
  } catch {
    request[Symbol.dispose]();
    throw failure(url, "the method or the URL is invalid");
  }
  try {
    if (chunks) writer = new BodyWriter(request.body());
    future = handle(request, undefined);
  } catch (error) {
    writer?.cancel();
    throw failure(url, payloadOf(error)?.tag ?? String(error));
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
    const forget = atEnd(() => fail(failure(url, "the request that sent it has ended; pass work that outlasts its response to waitUntil")));
    const stop = whenReady(future.subscribe(), () => {
      const result = future.get();
      const outcome = result?.tag === "ok" ? result.val : undefined;
      if (outcome?.tag !== "ok") return fail(failure(url, outcome?.val.tag === "internal-error" ? String(outcome.val.val) : String(outcome?.val.tag)));
      settle(() => {
        const received = receive(outcome.val);
        signal?.addEventListener("abort", () => received.body.cancel(signal.reason), { once: true });
        resolve(received);
      });
    });
    signal?.addEventListener("abort", () => fail(signal.reason), { once: true });
    if (chunks) writer?.send(chunks).catch(fail);
  });
}

function toResponse(method: string, { status, headers: list, body }: Received): Response {
  const headers = new Headers(list);
  const encoding = headers.get("content-encoding");
  let response = new Response();
  if (method === "HEAD" || status === 204 || status === 304) {
    body.cancel();
    fill(response, headers, null);
  } else if (encoding === "gzip" || encoding === "deflate") {
    // The headers describe the decoded body, so that a handler can return the response as it is.
    headers.delete("content-encoding");
    headers.delete("content-length");
    response = new Response(toStream(body).pipeThrough(new DecompressionStream(encoding) as unknown as TransformStream), { headers });
  } else fill(response, headers, body);
  return Object.assign(response, { status, statusText: (STATUS_CODES as Record<number, string>)[status] ?? "", type: "basic" });
}

export async function fetch(input: Request | URL | string, init?: RequestInit): Promise<Response> {
  const request = new Request(input, init ?? undefined);
  const headers = request.headers;
  let [method, url, content] = [request.method, new URL(request.url), takeContent(request)];
  if (!headers.has("accept")) headers.set("accept", "*/*");
  if (!headers.has("user-agent")) headers.set("user-agent", "euston");
  // A proxy passes on its client's list, but only these are decoded.
  if (headers.has("accept-encoding") && headers.get("accept-encoding") !== "identity") headers.set("accept-encoding", "gzip, deflate");

  for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
    const received = await send(method, url, headers, content, request.signal);
    const { status } = received;
    const location = received.headers.find(([name]) => name === "location")?.[1];
    if (![301, 302, 303, 307, 308].includes(status) || location === undefined || request.redirect === "manual") {
      return Object.assign(toResponse(method, received), { url: url.href.split("#")[0], redirected: redirects > 0 });
    }
    received.body.cancel();
    if (request.redirect === "error") throw failure(url, "unexpected redirect");
    if (status === 303 ? method !== "HEAD" : status < 303 && method === "POST") {
      [method, content] = ["GET", null];
      for (const name of ["content-type", "content-encoding", "content-language", "content-location"]) headers.delete(name);
    }
    if (content !== null && !isWhole(content)) throw failure(url, "a streamed body cannot follow a redirect");
    const target = new URL(location, url);
    if (target.origin !== url.origin) for (const name of ["authorization", "cookie"]) headers.delete(name);
    url = target;
  }
  throw failure(url, "too many redirects");
}
