// `fetch`. The engine's version follows no redirects, never releases its handles, and traps on some network errors.

import { STATUS_CODES } from "unenv/node/http";
import { decoderOf, send } from "#mode/outgoing.ts";
import { readDataUrl } from "./data-url.ts";
import { fill, isWhole, Request, Response, takeContent, toStream } from "./messages.ts";
import { failure, type Received } from "./send.ts";

const REDIRECTS_MAX = 20;
const CODINGS_MAX = 5;

function toResponse(method: string, url: URL, { status, headers: list, body }: Received): Response {
  const headers = new Headers(list);
  const codings = headers.get("content-encoding")?.toLowerCase().split(",") ?? [];
  const decoders = codings.flatMap((coding) => decoderOf(coding.trim()) ?? []);
  let response = new Response();
  if (method === "HEAD" || status === 204 || status === 304) {
    body.cancel();
    fill(response, headers, null);
  } else if (codings.length > CODINGS_MAX) {
    body.cancel();
    throw failure(url, `the response has more than ${CODINGS_MAX} content codings`);
  } else if (codings.length > 0 && decoders.length === codings.length) {
    // The headers describe the decoded body, so that a handler can return the response as it is.
    headers.delete("content-encoding");
    headers.delete("content-length");
    const decoded = decoders.reduceRight((stream, create) => stream.pipeThrough(create() as unknown as TransformStream), toStream(body));
    response = new Response(decoded, { headers });
  } else fill(response, headers, body);
  return Object.assign(response, { status, statusText: (STATUS_CODES as Record<number, string>)[status] ?? "", type: "basic" });
}

function dataResponse(url: URL, method: string): Response {
  const data = readDataUrl(url);
  if (!data) throw new TypeError("fetch failed", { cause: new Error("the data: URL is not valid") });
  const response = new Response(method === "HEAD" ? null : (data.bytes as BodyInit), { headers: { "content-type": data.type } });
  return Object.assign(response, { statusText: "OK", type: "basic", url: url.href.split("#")[0] });
}

export async function fetch(input: Request | URL | string, init?: RequestInit): Promise<Response> {
  const request = new Request(input, init ?? undefined);
  const headers = request.headers;
  let [method, url, content] = [request.method, new URL(request.url), takeContent(request)];
  if (url.protocol === "data:") return request.signal.throwIfAborted(), dataResponse(url, method);
  if (!headers.has("accept")) headers.set("accept", "*/*");
  if (!headers.has("user-agent")) headers.set("user-agent", "euston");
  // A proxy passes on its client's list, but a handler decodes only these.
  if (headers.has("accept-encoding") && headers.get("accept-encoding") !== "identity") headers.set("accept-encoding", "gzip, deflate");

  for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
    const received = await send(method, url, headers, content, request.signal, init ?? {});
    const { status } = received;
    const location = received.headers.find(([name]) => name === "location")?.[1];
    if (![301, 302, 303, 307, 308].includes(status) || location === undefined || request.redirect === "manual") {
      return Object.assign(toResponse(method, url, received), { url: url.href.split("#")[0], redirected: redirects > 0 });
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
