// Incoming requests, which the process pulls from the node.

import { currentContext } from "euston:engine";
import * as host from "euston:process/server@0.1.0";
import { type Fetch, requestUrl } from "../runtime/application.ts";
import { type Chunks, fill, type HeaderList, headerList, isWhole, Request, Response, takeContent, toBytes } from "../runtime/messages.ts";
import { needHost } from "../runtime/snapshot.ts";
import { type Context, type Origin, ROOT } from "./context.ts";
import { formatHeaders, hostOf, parseHeaders } from "./headers.ts";
import { ACCEPT_TOKEN, type Source, sources } from "./loop.ts";
import { charge } from "./memory.ts";
import { settings } from "./settings.ts";
import { guarded, runTask } from "./tasks.ts";
import { Handle, Immediate, nextTurn, Timeout } from "./timers.ts";

export type Handler = (exchange: Exchange) => unknown;

/** The most that the host takes in one call, and that a body moves before other callbacks get a turn. */
const PART_BYTES = 1 << 20;
const ACCEPTS_AT_ONCE = 16;
/** An estimate for `charge`. */
const REQUEST_BYTES = 1024;
/** How long the program may pause in reading a request's body after its response. */
const LINGER_MILLISECONDS = 1000;
export const EMPTY = new Uint8Array();

/** `port` is the container's, if it has one. */
export const serving: { listener?: Listener; hasListened: boolean; port?: number } = { hasListened: false };

export class Exchange implements Origin, Source, Chunks {
  readonly id: number;
  readonly head: host.Request;
  readonly context: Context = { request: this };
  hasBegun = false;
  /** The response is complete or interrupted. */
  hasEnded = false;
  isReleased = false;
  /** Called if the response ends in another way than by the program's last write. */
  onAbort: (() => void) | undefined;
  onRelease: (() => void) | undefined;
  readonly #listener: Listener;
  #holds = 0;
  #moved = 0;
  #body: "unread" | "partial" | "complete";
  #resumeRead: (() => void) | undefined;
  #resumeWrite: (() => void) | undefined;
  #linger: Timeout | undefined;

  constructor(head: host.Request, listener: Listener) {
    this.id = head.id;
    this.head = head;
    this.#listener = listener;
    this.#body = head.hasBody ? "unread" : "complete";
    sources.set(head.id, this);
  }

  onReady(): void {
    const flow = host.status(this.id);
    if (flow === "cancelled") return this.abort();
    this.#resumeRead?.();
    if (flow === "open") this.#resumeWrite?.();
  }

  async read(): Promise<Uint8Array | undefined> {
    while (this.#body !== "complete") {
      this.#body = "partial";
      this.#linger?.refresh();
      if (this.#moved > PART_BYTES) await this.#pause();
      const chunk = this.isReleased ? undefined : host.read(this.id);
      if (!chunk) throw Object.assign(new Error("aborted"), { code: "ECONNRESET" });
      this.#moved += chunk.data.length;
      if (chunk.isLast) this.cancel();
      if (chunk.data.length > 0) return chunk.data;
      if (!chunk.isLast) await new Promise<void>((resume) => (this.#resumeRead = resume));
      this.#resumeRead = undefined;
    }
    return undefined;
  }

  /** Ends the reading of the request's body. */
  cancel(): void {
    this.#body = "complete";
    this.#resumeRead?.();
    this.#releaseIfDone();
  }

  #pause(): Promise<void> {
    this.#moved = 0;
    return nextTurn();
  }

  /** Sends a part of the response; the first has a status and headers. The next call must wait for the result. */
  send(bytes: Uint8Array, isLast: boolean, status = 200, headers = ""): Promise<void> | undefined {
    if (this.hasEnded) return undefined;
    if (bytes.length > PART_BYTES) return Promise.resolve(this.send(bytes.subarray(0, PART_BYTES), false, status, headers)).then(() => this.send(bytes.subarray(PART_BYTES), isLast));
    const flow = this.hasBegun ? host.write(this.id, bytes, isLast) : host.respond(this.id, status, headers, bytes, isLast);
    this.hasBegun = true;
    if (flow === "cancelled") return void this.abort();
    if (isLast) return (this.hasEnded = true), void this.#releaseIfDone();
    if (flow === "full") return new Promise((resume) => (this.#resumeWrite = resume));
    return (this.#moved += bytes.length + REQUEST_BYTES) > PART_BYTES ? this.#pause() : undefined;
  }

  fail(): void {
    if (this.hasEnded) return;
    if (!this.hasBegun) host.respond(this.id, 500, "content-type:text/plain\n", toBytes("Internal Server Error\n"), true);
    this.abort();
  }

  /** The client of an incomplete response gets an error. */
  abort(): void {
    const onAbort = this.hasEnded ? undefined : this.onAbort;
    this.hasEnded = true;
    this.#release();
    if (onAbort) guarded(onAbort);
  }

  /** The node counts the request as running until then, and waits for it before it stops the container. */
  holdUntil(work: Promise<unknown>): void {
    this.#holds++;
    void work.finally(() => (this.#holds--, this.#releaseIfDone()));
  }

  #releaseIfDone(): void {
    if (!this.hasEnded || this.#holds > 0 || this.isReleased) return;
    if (this.#body === "complete") return this.#release();
    const check = (): void => void (this.#resumeRead || this.#holds > 0 || this.#release());
    // A stream that the program has just resumed reads in the next tick.
    if (this.#body === "unread") void new Immediate(() => (this.#body === "unread" ? check() : this.#releaseIfDone()));
    else (this.#linger ??= new Timeout(check, LINGER_MILLISECONDS)).refresh();
  }

  #release(): void {
    if (this.isReleased) return;
    this.isReleased = true;
    this.onRelease?.();
    // Timers and sockets that the request has started keep this object.
    this.onAbort = this.onRelease = undefined;
    sources.delete(this.id);
    host.finish(this.id);
    this.#linger?.close();
    this.#resumeRead?.();
    this.#resumeWrite?.();
    this.#listener.release();
  }
}

/** A failure of the handler itself also ends its request if the program listens for uncaught errors. */
function serve(handler: Handler, exchange: Exchange): void {
  const fail = (error: unknown): never => {
    void new Immediate(() => exchange.fail());
    throw error;
  };
  try {
    const result = handler(exchange);
    if (result instanceof Promise) void result.catch(fail);
  } catch (error) {
    fail(error);
  }
}

export class Listener extends Handle implements Source {
  readonly context = ROOT;
  /** The one that the program has named. */
  readonly port: number;
  readonly #handler: Handler;
  readonly #busy = new Handle();
  #open = 0;
  #onClosed: (() => void) | undefined;

  constructor(handler: Handler, port: number) {
    super();
    this.#handler = handler;
    this.port = port;
  }

  onReady(): void {
    for (let count = 0; count < ACCEPTS_AT_ONCE; count++) {
      const head = serving.listener === this && host.accept();
      if (!head) return;
      if (this.#open++ === 0) this.#busy._update(true);
      const exchange = new Exchange(head, this);
      runTask(exchange.context, serve, undefined, [this.#handler, exchange]);
      charge(REQUEST_BYTES + head.headers.length + head.target.length);
    }
    void new Immediate(() => this.onReady());
  }

  get openRequests(): number {
    return this.#open;
  }

  release(): void {
    if (--this.#open > 0) return;
    this.#busy._update(false);
    this.#onClosed?.();
  }

  /** Calls `onClosed` when the running requests have ended. */
  close(onClosed: () => void): void {
    serving.listener = undefined;
    this._update(false);
    if (this.#open === 0) onClosed();
    else this.#onClosed = onClosed;
  }
}

export function peerOf(address: string): { remoteAddress: string; remoteFamily: string } {
  return { remoteAddress: address || "127.0.0.1", remoteFamily: address.includes(":") ? "IPv6" : "IPv4" };
}

let isAnnounced = false;

/** Makes the container ready, and returns its port. */
function announce(): number | undefined {
  if (!isAnnounced) serving.port = host.listen();
  isAnnounced = serving.hasListened = true;
  return serving.port;
}

/** Whether a server that listens now gets requests from the node. Call this only directly before `listen`. */
export function offersRequests(): boolean {
  needHost("a server");
  return settings.hasServer && !serving.listener && announce() !== undefined;
}

/** Makes `handler` serve the container's ports. */
export function listen(handler: Handler, port?: number): Listener {
  needHost("a server");
  if (!settings.hasServer) throw Object.assign(new Error("cannot listen: a worker gets no requests; remove `worker = true` from euston.toml"), { code: "EACCES" });
  if (serving.listener) {
    const message = `cannot listen on port ${port}: a process can have only one HTTP server, which gets the requests to all ports of its container`;
    throw Object.assign(new Error(message), { code: port === serving.listener.port ? "EADDRINUSE" : "ENOTSUP" });
  }
  serving.hasListened = true;
  const listener = (serving.listener = new Listener(handler, port || (announce() ?? 80))._update(true));
  sources.set(ACCEPT_TOKEN, listener);
  // The rest of this turn may add a listener for upgrades, without which the node would pass them on as ordinary requests.
  void new Immediate(() => announce() !== undefined && listener.onReady());
  return listener;
}

/** The port to connect to. The program's server is at the container's port, whichever it has named. */
export function actualPort(hostname: string, port: number): number {
  const isOwn = port === serving.listener?.port && (/^(localhost|127(\.\d+){3}|0\.0\.0\.0|\[?::1?\]?)$/.test(hostname) || hostname === process.env.HOSTNAME);
  return isOwn ? (announce() ?? port) : port;
}

export function waitUntil(work: unknown): void {
  const logged = Promise.resolve(work).catch((error: unknown) => console.error("Uncaught", error));
  (currentContext().request as Exchange | undefined)?.holdUntil(logged);
}

const executionContext = { waitUntil, passThroughOnException(): void {} };

async function stream(exchange: Exchange, status: number, headers: string, body: Chunks): Promise<void> {
  const onAbort = exchange.onAbort;
  if (exchange.hasEnded || exchange.head.method === "HEAD") return body.cancel(), exchange.send(EMPTY, true, status, headers);
  exchange.onAbort = () => (body.cancel(), onAbort?.());
  await exchange.send(EMPTY, false, status, headers);
  while (!exchange.hasEnded) {
    const chunk = await body.read().catch((error: unknown) => (exchange.hasEnded ? undefined : Promise.reject(error)));
    await exchange.send(chunk ?? EMPTY, !chunk);
  }
}

function respond(exchange: Exchange, response: unknown): Promise<void> | undefined {
  const { method, target } = exchange.head;
  if (!(response instanceof Response)) throw new TypeError(`the handler of ${method} ${target.split("?")[0]} returned ${typeof response} instead of a Response`);
  if (response.type === "error") return void exchange.fail();
  const { status } = response;
  const headers: HeaderList = headerList(response);
  const content = takeContent(response) ?? EMPTY;
  if (!isWhole(content)) return stream(exchange, status, formatHeaders(headers, content.size), content);
  const bytes = toBytes(content);
  const hasLength = status !== 204 && status !== 304 && (method !== "HEAD" || bytes.length > 0);
  return exchange.send(bytes, true, status, formatHeaders(headers, hasLength ? bytes.length : undefined));
}

/** The handler for a function from Request to Response. */
export function fromFetch(fetch: Fetch, env: (exchange: Exchange) => object = () => process.env): Handler {
  return (exchange) => {
    const { method, target, headers, isHttps } = exchange.head;
    let client: AbortController | undefined;
    exchange.onAbort = () => (client ??= new AbortController()).abort();
    const url = requestUrl(isHttps, hostOf(headers), target);
    const request = Request.received(method, url, () => (client ??= new AbortController()).signal);
    fill(request, () => parseHeaders(headers), method === "GET" || method === "HEAD" ? null : exchange);
    const response = fetch(request, env(exchange), executionContext);
    return response instanceof Response ? respond(exchange, response) : Promise.resolve(response).then((result) => respond(exchange, result));
  };
}
