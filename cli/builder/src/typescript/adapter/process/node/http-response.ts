// ServerResponse. As in Node.js, it has the interface of a Writable without the cost of one.

import { Stream } from "node:stream";
import { codedError, type Done, type HeaderValue, type IncomingMessage, OutgoingMessage } from "../../node/http-message.ts";
import { toBytes } from "../../runtime/messages.ts";
import { EMPTY, type Exchange } from "../exchange.ts";
import { formatHeaders } from "../headers.ts";
import { nextTick } from "../tasks.ts";
import type { ServerSocket } from "./http-server.ts";

type Part = { bytes: Uint8Array; isLast: boolean; done: Done | undefined };

const HEADER_MEMBERS = ["headersSent", "setHeader", "appendHeader", "getHeader", "getHeaders", "getHeaderNames", "hasHeader", "removeHeader"] as const;

function bytesOf(chunk: unknown, encoding: unknown): Uint8Array {
  if (chunk instanceof Uint8Array) return chunk;
  if (typeof chunk === "string") return typeof encoding === "string" && encoding !== "utf8" ? Buffer.from(chunk, encoding as BufferEncoding) : toBytes(chunk);
  throw Object.assign(new TypeError('The "chunk" argument must be of type string or an instance of Buffer or Uint8Array'), { code: "ERR_INVALID_ARG_TYPE" });
}

export class ServerResponse extends Stream {
  declare setHeader: (name: string, value: HeaderValue) => this;
  declare appendHeader: (name: string, value: HeaderValue) => this;
  statusCode = 200;
  statusMessage: string | undefined;
  writable = true;
  finished = false;
  writableFinished = false;
  writableNeedDrain = false;
  destroyed = false;
  closed = false;
  req: IncomingMessage;
  socket: ServerSocket;
  _header: string | null = null;
  _values = new Map<string, HeaderValue>();
  _exchange: Exchange;
  _status = 200;
  /** What waits while the client is behind. */
  _queue: Part[] | undefined;
  /** The server's responses. */
  _open: Set<ServerResponse>;

  constructor(request: IncomingMessage, exchange: Exchange, open: Set<ServerResponse>) {
    super();
    this.req = request;
    this.socket = request.socket as ServerSocket;
    this._exchange = exchange;
    this._open = open.add(this);
    exchange.onAbort = () => {
      this.destroyed = true;
      nextTick(() => this._close());
    };
  }

  get connection(): ServerSocket {
    return this.socket;
  }

  get writableEnded(): boolean {
    return this.finished;
  }

  get writableLength(): number {
    return this._queue?.reduce((sum, { bytes }) => sum + bytes.length, 0) ?? 0;
  }

  setHeaders(headers: Iterable<[string, HeaderValue]>): this {
    const list = [...headers];
    for (const [name] of list) this._values.delete(name.toLowerCase());
    for (const [name, value] of list) this.appendHeader(name, value);
    return this;
  }

  writeHead(status: number, reason?: unknown, given?: unknown): this {
    if (this._header) throw codedError("ERR_HTTP_HEADERS_SENT", "Cannot write headers after they are sent to the client");
    if (!(status >= 100 && status <= 999)) throw Object.assign(new RangeError(`Invalid status code: ${status}`), { code: "ERR_HTTP_INVALID_STATUS_CODE" });
    if (typeof reason === "string") this.statusMessage = reason;
    const headers = typeof reason === "string" ? given : (given ?? reason);
    if (Array.isArray(headers)) this.setHeaders(Array.isArray(headers[0]) ? headers : headers.flatMap((name, index) => (index % 2 ? [] : [[name, headers[index + 1]]])));
    else if (headers) for (const name of Object.keys(headers)) this.setHeader(name, (headers as Record<string, HeaderValue>)[name]);
    this.statusCode = this._status = status | 0;
    this._header = `HTTP/1.1 ${status}`;
    return this;
  }

  _implicitHeader(): void {
    this.writeHead(this.statusCode);
  }

  flushHeaders(): void {
    if (!this._exchange.hasBegun) this._put(EMPTY, false, undefined);
  }

  write(chunk: unknown, encoding?: unknown, callback?: Done): boolean {
    const done = typeof encoding === "function" ? (encoding as Done) : callback;
    if (this.finished) {
      const error = codedError("ERR_STREAM_WRITE_AFTER_END", "write after end");
      nextTick(() => (done?.(error), this.destroyed || this.emit("error", error)));
      return false;
    }
    this._put(bytesOf(chunk, encoding), false, done);
    if (this._queue) this.writableNeedDrain = true;
    return !this._queue && !this.destroyed;
  }

  end(chunk?: unknown, encoding?: unknown, callback?: unknown): this {
    const done = (typeof chunk === "function" ? chunk : typeof encoding === "function" ? encoding : callback) as Done | undefined;
    if (done && this.writableFinished) nextTick(done, codedError("ERR_STREAM_ALREADY_FINISHED", "Cannot call end after a stream was finished"));
    else if (done) this.once("finish", done);
    if (this.finished) return this;
    this._put(chunk && chunk !== done ? bytesOf(chunk, encoding) : EMPTY, true, (error) => error || this._finish());
    this.finished = true;
    return this;
  }

  _put(bytes: Uint8Array, isLast: boolean, done: Done | undefined): void {
    if (!this._header) this._implicitHeader();
    if (this._queue) return void this._queue.push({ bytes, isLast, done });
    this.socket._timer?.refresh();
    const wait = this._exchange.send(bytes, isLast, this._status, this._exchange.hasBegun ? "" : this._headerText(isLast ? bytes.length : undefined));
    if (!wait) return this._report(done);
    const queue: Part[] = (this._queue = []);
    void wait.then(() => {
      this._report(done);
      this._queue = undefined;
      for (const part of queue) this._put(part.bytes, part.isLast, part.done);
      if (this._queue || this.destroyed || !this.writableNeedDrain) return;
      this.writableNeedDrain = false;
      this.emit("drain");
    });
  }

  _report(done: Done | undefined): void {
    if (done) nextTick(done, this.destroyed ? codedError("ERR_STREAM_DESTROYED", "Cannot call write after a stream was destroyed") : null);
  }

  /** `size` is that of the whole body. */
  _headerText(size: number | undefined): string {
    let text = "";
    this._values.forEach((value, name) => {
      // `setHeader` has checked them, but an array can change afterwards.
      text += typeof value === "object" ? formatHeaders([value].flat().map((one) => [name, String(one)])) : `${name}:${value}\n`;
    });
    const needsLength = size !== undefined && !this._values.has("content-length") && this._status !== 204 && this._status !== 304 && this._exchange.head.method !== "HEAD";
    return needsLength ? `${text}content-length:${size}\n` : text;
  }

  _finish(): void {
    this.writableFinished = true;
    nextTick(() => this._close());
    this.emit("finish");
  }

  _close(): void {
    const request = this.req;
    this.destroyed = this.closed = true;
    this._open.delete(this);
    this.socket._timer?.close();
    if (!this.writableFinished) {
      if (!request.aborted && !request.readableEnded) {
        request.aborted = true;
        request.emit("aborted");
      }
      request.destroy(request.listenerCount("error") > 0 ? codedError("ECONNRESET", "aborted") : undefined);
      this.socket.destroy();
    } else if (request.listenerCount("close") + request.listenerCount("end") > 0 && request.readableFlowing === null) request.resume();
    this.emit("close");
  }

  destroy(): this {
    if (!this._exchange.hasEnded) this._exchange.abort();
    return this;
  }

  setTimeout(milliseconds: number, callback?: () => void): this {
    this.socket.setTimeout(milliseconds);
    return callback ? this.on("timeout", callback) : this;
  }

  // The node combines small writes, and answers "Expect: 100-continue".
  cork(): void {}

  uncork(): void {}

  writeContinue(): void {}
}

for (const name of HEADER_MEMBERS) Object.defineProperty(ServerResponse.prototype, name, Object.getOwnPropertyDescriptor(OutgoingMessage.prototype, name) as PropertyDescriptor);
