// ServerResponse. It writes to the node's exchange if it has one, and otherwise to a socket.

import { invalidArgValue } from "#std/errors/core.js";
import { validateObject } from "#std/internal/validation.js";
import { STATUS_CODES } from "unenv/node/http";
import { codedError, type Done, type IncomingMessage } from "../../node/http-message.ts";
import { coded, headersSent } from "../../node/http/errors.ts";
import { type HeaderValue, toPairs, validateHeaderName, validateHeaderValue, validateText } from "../../node/http/headers.ts";
import { type HttpSocket, OutgoingMessage } from "../../node/http/outgoing.ts";
import { inspect } from "../../runtime/inspect.ts";
import type { Exchange } from "../exchange.ts";
import { formatHeaders } from "../headers.ts";
import { nextTick } from "../tasks.ts";
import type { Server, ServerSocket } from "./http-server.ts";

type Part = { bytes: Uint8Array; isLast: boolean; done: Done | undefined };

function onSocketClose(this: HttpSocket): void {
  this._httpMessage?._emitClose();
}

export class ServerResponse extends OutgoingMessage {
  statusCode = 200;
  statusMessage: string | undefined;
  req: IncomingMessage;
  /** The one in the head. */
  _status = 200;
  declare maxRequestsOnConnectionReached: boolean | undefined;
  declare _server: Server | undefined;
  /** The client sends its body only after "100 Continue". */
  declare _awaitsContinue: boolean | undefined;
  declare _exchange: Exchange | undefined;
  /** What waits while the exchange's client is behind. */
  declare _queue: Part[] | undefined;
  /** The exchange has the whole response. */
  declare _isSent: boolean | undefined;

  constructor(request: IncomingMessage, options?: { highWaterMark?: number }) {
    super(options);
    this.req = request;
    if (request.method === "HEAD") this._hasBody = false;
    if (request.httpVersionMajor < 1 || request.httpVersionMinor < 1) {
      this.useChunkedEncodingByDefault = /\bchunked\b/i.test(String(request.headers.te));
      this.shouldKeepAlive = false;
    }
  }

  _assignExchange(exchange: Exchange, server: Server): this {
    this.socket = this.req.socket as HttpSocket;
    this._exchange = exchange;
    this._server = server;
    server._responses.add(this);
    exchange.onAbort = () => {
      this.destroyed = true;
      nextTick(() => this._close());
    };
    return this;
  }

  assignSocket(socket: HttpSocket): void {
    if (socket._httpMessage) throw codedError("ERR_HTTP_SOCKET_ASSIGNED", "ServerResponse has an already assigned socket");
    socket._httpMessage = this;
    this.socket = socket.on("close", onSocketClose);
    this.emit("socket", socket);
    this._flush();
  }

  detachSocket(socket: HttpSocket): void {
    socket.off("close", onSocketClose)._httpMessage = this.socket = null;
  }

  override get writableFinished(): boolean {
    return this._exchange ? Boolean(this._isSent) : super.writableFinished;
  }

  override get writableLength(): number {
    return this._exchange ? (this._queue?.reduce((sum, { bytes }) => sum + bytes.length, 0) ?? 0) : super.writableLength;
  }

  writeHead(given: number, reason?: unknown, third?: unknown): this {
    if (this._header) throw headersSent("write");
    const status = given | 0;
    if (status < 100 || status > 999) throw coded(RangeError, "ERR_HTTP_INVALID_STATUS_CODE", `Invalid status code: ${typeof given === "object" ? inspect(given) : given}`);
    const headers = typeof reason === "string" ? third : (third ?? reason);
    if (Array.isArray(headers)) {
      if (headers.length % 2 === 1 && !Array.isArray(headers[0])) throw invalidArgValue("headers", headers);
      const pairs = toPairs<HeaderValue>(headers);
      for (const [name] of pairs) this._values.delete(String(name).toLowerCase());
      for (const [name, value] of pairs) this.appendHeader(name, value);
    } else if (headers) for (const name of Object.keys(headers)) this.setHeader(name, (headers as Record<string, HeaderValue>)[name]);
    this.statusCode = this._status = status;
    this.statusMessage = typeof reason === "string" ? reason : this.statusMessage || (STATUS_CODES as Record<number, string>)[status] || "unknown";
    if (status < 200 || status === 204 || status === 304) this._hasBody = false;
    if (this._exchange) return (this._header = `HTTP/1.1 ${status}`), this;

    validateText(this.statusMessage, "statusMessage");
    // A client could wait for chunks that cannot follow, or still send its body.
    if (this._awaitsContinue || ((status === 204 || status === 304) && this._values.has("transfer-encoding"))) this.shouldKeepAlive = false;
    this._storeHeader(`HTTP/1.1 ${status} ${this.statusMessage}\r\n`);
    return this;
  }

  override _implicitHeader(): void {
    this.writeHead(this.statusCode);
  }

  override _keepAliveLines(): string | undefined {
    const { keepAliveTimeout = 0, maxRequestsPerSocket = 0 } = this._server ?? {};
    if (!this.useChunkedEncodingByDefault && !this._values.has("content-length")) return undefined;
    if (this.maxRequestsOnConnectionReached) return "Connection: close\r\n";
    const limits = `Keep-Alive: timeout=${Math.floor(keepAliveTimeout / 1000)}${maxRequestsPerSocket > 0 ? `, max=${maxRequestsPerSocket}` : ""}\r\n`;
    return `Connection: keep-alive\r\n${keepAliveTimeout && !this._values.has("keep-alive") ? limits : ""}`;
  }

  /** The node answers "Expect: 100-continue" itself, and passes on no informational response. */
  _inform(status: string, lines: string, done?: Done): void {
    if (!this._exchange) this._writeRaw(`HTTP/1.1 ${status}\r\n${lines}\r\n`, done);
    else if (done) nextTick(done);
  }

  writeContinue(done?: Done): void {
    this._awaitsContinue = false;
    this._inform("100 Continue", "", done);
  }

  writeProcessing(done?: Done): void {
    this._inform("102 Processing", "", done);
  }

  writeEarlyHints(hints: Record<string, string | string[]>, done?: Done): void {
    validateObject(hints, "hints");
    const { link = [], ...others } = hints;
    const headers = Object.entries({ Link: [link].flat().join(", "), ...others });
    for (const [name, value] of headers) {
      validateHeaderName(name);
      validateHeaderValue(name, value);
    }
    if (headers[0][1]) this._inform("103 Early Hints", headers.map(([name, value]) => `${name}: ${value}\r\n`).join(""), done);
  }

  override _put(bytes: Uint8Array, isLast: boolean, done?: Done): boolean {
    const exchange = this._exchange;
    if (!exchange) return super._put(bytes, isLast, done);
    this._headerSent = true;
    if (this._queue) return this._queue.push({ bytes, isLast, done }), false;
    (this.req.socket as ServerSocket)._timer?.refresh();
    const wait = exchange.send(bytes, isLast, this._status, exchange.hasBegun ? "" : this._headerText(isLast ? bytes.length : undefined));
    if (!wait) return this._report(done), !this.destroyed;
    const queue: Part[] = (this._queue = []);
    void wait.then(() => {
      this._report(done);
      this._queue = undefined;
      for (const part of queue) this._put(part.bytes, part.isLast, part.done);
      if (!this._queue) this._onDrain();
    });
    return false;
  }

  _report(done: Done | undefined): void {
    if (done) nextTick(done, this.destroyed ? codedError("ERR_STREAM_DESTROYED", "Cannot call write after a stream was destroyed") : null);
  }

  /** `size` is that of the whole body. */
  _headerText(size: number | undefined): string {
    let text = "";
    this._values.forEach((entry, name) => {
      const value = entry[1];
      // `setHeader` has checked them, but an array can change afterwards.
      text += typeof value === "object" ? formatHeaders([value].flat().map((one) => [name, String(one)])) : `${name}:${value}\n`;
    });
    return size !== undefined && this._hasBody && !this._values.has("content-length") ? `${text}content-length:${size}\n` : text;
  }

  override _onFinished(): void {
    if (!this._exchange) return super._onFinished();
    this._isSent = true;
    nextTick(() => this._close());
    this.emit("finish");
  }

  /** The exchange has ended. */
  _close(): void {
    const request = this.req;
    const socket = request.socket as ServerSocket;
    this.destroyed = this.closed = true;
    this._server?._responses.delete(this);
    socket._timer?.close();
    if (!this._isSent) {
      if (!request.aborted && !request.readableEnded) {
        request.aborted = true;
        request.emit("aborted");
      }
      request.destroy(request.listenerCount("error") > 0 ? codedError("ECONNRESET", "aborted") : undefined);
      socket.destroy();
    } else if (request.listenerCount("close") + request.listenerCount("end") > 0 && request.readableFlowing === null) request.resume();
    this.emit("close");
  }

  override destroy(error?: Error): this {
    if (!this._exchange) return super.destroy(error);
    if (!this._exchange.hasEnded) this._exchange.abort();
    return this;
  }
}
ServerResponse.prototype.sendDate = true;
