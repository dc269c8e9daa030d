// The server of `node:http`. Listening opens no port: it makes the server the handler of the component's requests.

import { EventEmitter } from "node:events";
import { Writable } from "node:stream";
import { type Exchange, listen } from "../exchange.ts";
import { atEnd, guarded } from "../loop.ts";
import type { Chunks } from "../../runtime/messages.ts";
import type { BodyWriter } from "../../runtime/wire.ts";
import { type Done, IncomingMessage, NO_BODY, Socket } from "../../node/http-message.ts";
import { addHeaderMethods, type HeaderValue } from "../../node/http/headers.ts";

type Listener = (request: IncomingMessage, response: ServerResponse) => unknown;

export class ServerResponse extends addHeaderMethods(Writable) {
  override _values = new Map<string, [string, HeaderValue]>();
  statusCode = 200;
  statusMessage: string | undefined;
  finished = false;
  req: IncomingMessage;
  socket: Socket;
  connection: Socket;
  _exchange: Exchange;
  _writer: BodyWriter | undefined;
  _hasBegun = false;
  /** The body's size, if `end` gets all of it. */
  _size: number | undefined;

  constructor(request: IncomingMessage, exchange: Exchange) {
    super();
    this.req = request;
    this.socket = this.connection = request.socket as Socket;
    this._exchange = exchange;
    this.socket.once("close", () => this.destroy());
  }

  writeHead(status: number, ...rest: unknown[]): this {
    if (!(status >= 100 && status <= 999)) throw new RangeError(`Invalid status code: ${status}`);
    const headers = rest.find((argument) => typeof argument === "object") ?? {};
    if (Array.isArray(headers)) {
      const flat = (Array.isArray(headers[0]) ? headers.flat() : headers) as string[];
      for (let i = 0; i < flat.length; i += 2) this.appendHeader(flat[i], flat[i + 1]);
    } else for (const [name, value] of Object.entries(headers)) this.setHeader(name, value as HeaderValue);
    this.statusCode = Number(status);
    this._header = `HTTP/1.1 ${status}`;
    return this;
  }

  _implicitHeader(): void {
    this.writeHead(this.statusCode);
  }

  flushHeaders(): void {
    if (!this._header) this._implicitHeader();
    if (this._hasBegun) return;
    this._hasBegun = true;
    this._writer = this._exchange.begin(this.statusCode, this._headerList(), this._size);
  }

  override write(...args: unknown[]): boolean {
    this.flushHeaders();
    return Reflect.apply(super.write, this, args) as boolean;
  }

  override end(...args: unknown[]): this {
    if (this.finished) return this;
    const [chunk, encoding] = args;
    if (typeof chunk === "string") args[0] = Buffer.from(chunk, typeof encoding === "string" ? (encoding as BufferEncoding) : "utf8");
    this._size = args[0] instanceof Uint8Array ? args[0].length : 0;
    this.flushHeaders();
    this.finished = true;
    return Reflect.apply(super.end, this, args) as this;
  }

  override _write(chunk: Uint8Array, _: string, done: Done): void {
    const next = (isOpen: boolean): void => void (isOpen ? done() : this.destroy());
    const written = this._writer?.write(chunk) ?? true;
    if (typeof written === "boolean") next(written);
    else void written.then((isOpen) => guarded(next, isOpen));
  }

  override _final(done: Done): void {
    this._exchange.end(true);
    done();
  }

  override _destroy(error: Error | null, done: Done): void {
    if (!this._exchange.hasEnded) this._exchange.fail();
    done(error);
    // Applications listen for this to stop a stream of events.
    if (!this.writableFinished) this.req.destroy();
  }

  setTimeout(): this {
    return this;
  }
}

/** The same chunks, or nothing if there are none. */
async function unlessEmpty(chunks: Chunks): Promise<Chunks | undefined> {
  const first = [await chunks.read()];
  return first[0] && { read: async () => first.pop() ?? chunks.read(), cancel: chunks.cancel };
}

export class Server extends EventEmitter {
  listening = false;
  _port = 80;

  constructor(...args: unknown[]) {
    super();
    const listener = args.find((argument) => typeof argument === "function");
    if (listener) this.on("request", listener as Listener);
  }

  listen(...args: unknown[]): this {
    const callback = args.find((argument) => typeof argument === "function");
    if (callback) this.once("listening", callback as () => void);
    this._port = Number((args[0] as { port?: unknown } | undefined)?.port ?? args[0]) || 80;
    this.listening = true;
    listen((exchange) => this._serve(exchange));
    process.nextTick(() => this.emit("listening"));
    return this;
  }

  async _serve(exchange: Exchange): Promise<void> {
    const headers = exchange.headers();
    let body: Chunks | undefined = exchange.body();
    // Body parsers look for one of these two headers, and the host removes the second.
    if (!headers.some(([name]) => name === "content-length")) {
      body = exchange.method === "GET" || exchange.method === "HEAD" ? undefined : await unlessEmpty(body);
      if (body) headers.push(["transfer-encoding", "chunked"]);
    }
    // As behind any proxy, the client's address is in X-Forwarded-For.
    const socket = Object.assign(new Socket(), { encrypted: exchange.isSecure, remoteAddress: "127.0.0.1" });
    const request = Object.assign(new IncomingMessage(socket, headers, body ?? NO_BODY), { method: exchange.method, url: exchange.path });
    const response = new ServerResponse(request, exchange);
    atEnd(() => response.destroy());
    await Promise.all(this.listeners("request").map((listener) => (listener as Listener).call(this, request, response)));
  }

  address(): { address: string; family: string; port: number } {
    return { address: "::", family: "IPv6", port: this._port };
  }

  close(callback?: () => void): this {
    if (callback) process.nextTick(callback);
    return this;
  }

  setTimeout(): this {
    return this;
  }
}
