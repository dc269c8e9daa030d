// One incoming request and its response, and the handler that serves it.

import { type IncomingRequest, OutgoingResponse, ResponseOutparam } from "wasi:http/types@0.2.12";
import { type Fetch, requestUrl } from "../runtime/application.ts";
import { guarded, logUncaught } from "./loop.ts";
import { type Chunks, type Content, fill, type HeaderList, headerList, isWhole, Request, Response, takeContent, toBytes } from "../runtime/messages.ts";
import { BodyReader, BodyWriter, fromFields, toFields } from "../runtime/wire.ts";

/** Calls `end` on the exchange when the response is complete. */
export type Handler = (exchange: Exchange) => unknown;

export const current: { exchange?: Exchange; handler?: Handler } = {};

/** Makes a server's handler the application's. */
export function listen(handler: Handler): void {
  if (current.handler) console.warn("the application starts a second server, which gets no requests");
  current.handler ??= handler;
}

export function waitUntil(work: unknown): void {
  const exchange = current.exchange;
  if (exchange) exchange.background++;
  void Promise.resolve(work)
    .catch(logUncaught)
    .then(() => exchange && exchange.background--);
}

const context = { waitUntil, passThroughOnException(): void {} };

export class Exchange {
  readonly method: string;
  readonly path: string;
  readonly authority: string;
  readonly isSecure: boolean;
  hasEnded = false;
  /** The promises of `waitUntil` that have not settled. */
  background = 0;
  #incoming: IncomingRequest | undefined;
  #out: ResponseOutparam | undefined;
  #reader: BodyReader | undefined;
  #writer: BodyWriter | undefined;

  constructor(incoming: IncomingRequest, out: ResponseOutparam) {
    const method = incoming.method();
    this.method = method.tag === "other" ? method.val : method.tag.toUpperCase();
    this.path = incoming.pathWithQuery() ?? "/";
    this.authority = incoming.authority() ?? "localhost";
    this.isSecure = incoming.scheme()?.tag === "HTTPS";
    this.#incoming = incoming;
    this.#out = out;
  }

  get #request(): IncomingRequest {
    if (!this.#incoming) throw new Error("the request has ended; pass work that outlasts its response to waitUntil");
    return this.#incoming;
  }

  headers(): HeaderList {
    const headers = fromFields(this.#request.headers());
    if (!headers.some((header) => header[0] === "host")) headers.push(["host", this.authority]);
    return headers;
  }

  body(): Chunks {
    return { read: async () => (this.#reader ??= new BodyReader(this.#request.consume())).read(), cancel: () => this.#reader?.cancel() };
  }

  /** Sends the head. `size` is the body's, if known. Returns nothing if the response has no body. */
  begin(status: number, headers: HeaderList, size?: number): BodyWriter | undefined {
    if (!this.#out) return undefined;
    const isEmpty = status === 204 || status === 304;
    const isHead = this.method === "HEAD";
    if (size !== undefined && !isEmpty && !(isHead && size === 0)) {
      headers = headers.filter((header) => header[0].length !== 14 || header[0].toLowerCase() !== "content-length");
      headers.push(["content-length", String(size)]);
    }
    const response = new OutgoingResponse(toFields(headers));
    if (status !== 200) response.setStatusCode(status);
    if (!isEmpty && !isHead && size !== 0) this.#writer = new BodyWriter(response.body());
    ResponseOutparam.set(this.#out, { tag: "ok", val: response });
    this.#out = undefined;
    return this.#writer;
  }

  /** Sends a whole response. A result of false means that the client has left. */
  respond(status: number, headers: HeaderList, content: Content): boolean | Promise<boolean> {
    if (content === null || isWhole(content)) {
      const bytes = toBytes(content ?? "");
      const written = this.begin(status, headers, bytes.length)?.write(bytes) ?? true;
      return typeof written === "boolean" ? this.end(written) : written.then((isSent) => this.end(isSent));
    }
    const writer = this.begin(status, headers, content.size);
    if (writer) return writer.send(content).then((isSent) => this.end(isSent));
    content.cancel();
    return this.end(true);
  }

  end(isSent: boolean): boolean {
    if (isSent) this.#writer?.finish();
    else this.#writer?.cancel();
    this.hasEnded = true;
    return isSent;
  }

  /** Responds with 500, or interrupts a response that has begun. */
  fail(): void {
    if (this.#out) void this.respond(500, [["content-type", "text/plain"]], "Internal Server Error\n");
    else this.end(false);
  }

  release(): void {
    this.#incoming?.[Symbol.dispose]();
    this.#incoming = undefined;
  }
}

/** The handler for a function from Request to Response. */
export function fromFetch(fetch: Fetch, env: (exchange: Exchange) => object = () => process.env): Handler {
  return (exchange) => {
    const { method, path } = exchange;
    let client: AbortController | undefined;
    const request = Request.received(method, requestUrl(exchange.isSecure, exchange.authority, path), () => (client ??= new AbortController()).signal);
    fill(request, () => exchange.headers(), method === "GET" || method === "HEAD" ? null : exchange.body());
    const respond = (response: unknown): unknown => {
      if (!(response instanceof Response)) throw new TypeError(`the handler of ${method} ${path} returned ${typeof response} instead of a Response`);
      if (response.type === "error") return exchange.fail();
      const sent = exchange.respond(response.status, headerList(response), takeContent(response));
      return sent === true || Promise.resolve(sent).then((isSent) => isSent || guarded(() => client?.abort()));
    };
    const response = fetch(request, env(exchange), context);
    return response instanceof Response ? respond(response) : Promise.resolve(response).then(respond);
  };
}
