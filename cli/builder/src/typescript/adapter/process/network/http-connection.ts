// Serves HTTP/1 on a socket: the node's upgrade requests, and the connections to a server that has a port of its own.

import { STATUS_CODES } from "unenv/node/http";
import { codedError, type IncomingMessage } from "../../node/http-message.ts";
import { connectionReset } from "../../node/http/errors.ts";
import { METHODS } from "../../node/http/headers.ts";
import type { HttpSocket } from "../../node/http/outgoing.ts";
import { type Head, parseError, Parser, type Receiver, type Sequel } from "../../node/http/parser.ts";
import type { ServerResponse } from "../node/http-response.ts";
import type { Server } from "../node/http-server.ts";
import { guarded, nextTick } from "../tasks.ts";
import { now, Timeout } from "../timers.ts";

/** By the error's code; 400 for others. */
const STATUSES: Record<string, number | undefined> = { HPE_HEADER_OVERFLOW: 431, HPE_CHUNK_EXTENSIONS_OVERFLOW: 413, ERR_HTTP_REQUEST_TIMEOUT: 408 };
/** The socket is not read while this many pipelined requests wait for their responses. */
const PIPELINE_MAX = 128;
/** The node has applied its own limit. */
const RELAYED_HEAD_BYTES_MAX = 1 << 18;

export class ServerConnection implements Receiver {
  readonly socket: HttpSocket;
  readonly #server: Server;
  readonly #parser: Parser;
  readonly #listeners: [string, (value: never) => void][];
  readonly #prepare: ((head: Head) => void) | undefined;
  /** The unfinished ones. The first has the socket. */
  readonly #responses: ServerResponse[] = [];
  #incoming: IncomingMessage | undefined;
  #count = 0;
  #hasFailed = false;
  #isIdle = false;
  /** For the request that is arriving. */
  #deadline: Timeout | undefined;
  #start = 0;

  /** `prepare` edits each head. Only the node's connections have it. */
  constructor(server: Server, socket: HttpSocket, prepare?: (head: Head) => void) {
    this.socket = Object.assign(socket, { server });
    this.#server = server;
    this.#prepare = prepare;
    this.#parser = new Parser("REQUEST", this, prepare ? { maxHeaderSize: RELAYED_HEAD_BYTES_MAX } : server);
    this.#listeners = Object.entries({
      data: (bytes: Buffer) => this.#onData(bytes),
      end: () => this.#onSocketEnd(),
      close: () => this.#onClose(),
      error: (error: Error) => this.#fail(error),
      timeout: () => this.#onTimeout(),
      drain: () => this.#responses[0]?._onDrain(),
    });
    for (const [event, listener] of this.#listeners) socket.on(event, listener as () => void);
    if (server.timeout) socket.setTimeout?.(server.timeout);
    server._sockets.add(this);
    this.#beginRequest();
  }

  /** Whether it is between two requests. */
  get isIdle(): boolean {
    return !this.#deadline && this.#responses.every((response) => response.finished);
  }

  #beginRequest(): void {
    this.#start = now();
    this.#limit(this.#server.headersTimeout || this.#server.requestTimeout);
  }

  #limit(milliseconds: number): void {
    this.#deadline?.close();
    this.#deadline = new Timeout(() => this.#fail(codedError("ERR_HTTP_REQUEST_TIMEOUT", "Request timeout")), this.#start + milliseconds - now()).unref();
    if (!milliseconds) this.#deadline.close();
  }

  #onData(bytes: Buffer): void {
    if (this.#hasFailed) return;
    const result = this.#parser.execute(bytes);
    if (typeof result !== "number") this.#fail(result);
    else if (this.#incoming?.upgrade) this.#handOver(this.#incoming, bytes.subarray(result));
    else if (!this.#deadline && this.#parser.isBusy) this.#beginRequest();
  }

  onHead(head: Head): Sequel {
    const [server, socket] = [this.#server, this.socket];
    if (!METHODS.includes(head.method)) return this.#fail(parseError("HPE_INVALID_METHOD", "Invalid method encountered")), "other-protocol";
    this.#prepare?.(head);
    if (this.#isIdle) socket.setTimeout(server.timeout || 0);
    this.#isIdle = false;
    if (!this.#deadline) this.#start = now();
    this.#limit(server.requestTimeout);
    const request = (this.#incoming = new server._classes.IncomingMessage(socket)._begin(head, server));
    request.upgrade &&= head.method === "CONNECT" || Boolean(server.shouldUpgradeCallback(request));
    if (request.upgrade) return "other-protocol";

    const response = new server._classes.ServerResponse(request, { highWaterMark: socket.writableHighWaterMark });
    Object.assign(response, { shouldKeepAlive: head.shouldKeepAlive, _server: server, _uniqueHeaders: server._uniqueHeaders, _refusesBody: server.rejectNonStandardBodyWrites });
    if (this.#responses.push(response) === 1) response.assignSocket(socket);
    if (this.#responses.length >= PIPELINE_MAX) socket.pause();
    response.on("finish", () => this.#onFinish(response));
    guarded(() => this.#dispatch(request, response));
    return "body";
  }

  #dispatch(request: IncomingMessage, response: ServerResponse): unknown {
    const server = this.#server;
    const { host, expect } = request.headers;
    if (request.httpVersion !== "1.1") return server.emit("request", request, response);
    if (host === undefined && server.requireHostHeader) return response.writeHead(400, { Connection: "close" }).end();
    const countMax = server.maxRequestsPerSocket || Infinity;
    response.maxRequestsOnConnectionReached = ++this.#count >= countMax;
    if (this.#count > countMax) return server.emit("dropRequest", request, this.socket), response.writeHead(503).end();
    if (expect === undefined) return server.emit("request", request, response);
    if (!/\b100-continue\b/i.test(String(expect))) return server.emit("checkExpectation", request, response) || response.writeHead(417).end();
    response._awaitsContinue = true;
    return server.emit("checkContinue", request, response) || (response.writeContinue(), server.emit("request", request, response));
  }

  onBody(bytes: Buffer): void {
    guarded(() => this.#incoming?._receive(bytes));
  }

  onEnd(trailers: string[]): void {
    this.#deadline = void this.#deadline?.close();
    this.#incoming?._end(trailers);
    if (!this.#incoming?.upgrade && this.#responses.length < PIPELINE_MAX) this.socket.resume();
  }

  #handOver(request: IncomingMessage, rest: Buffer): void {
    const { socket } = this;
    for (const [event, listener] of this.#listeners) socket.off(event, listener as () => void);
    this.#server._sockets.delete(this);
    // The socket keeps what arrives until its new owner reads.
    Object.assign(socket, { readableFlowing: null });
    if (!this.#server.emit(request.method === "CONNECT" ? "connect" : "upgrade", request, socket, rest)) socket.destroy();
  }

  #onFinish(response: ServerResponse): void {
    const [{ keepAliveTimeout, keepAliveTimeoutBuffer }, { socket }] = [this.#server, this];
    if (this.#responses[0] !== response) return;
    this.#responses.shift();
    const { req: request } = response;
    if (!request.readableFlowing && !request.readableDidRead && request.listenerCount("readable") === 0) request._dump();
    response.detachSocket(socket);
    nextTick(() => response._emitClose());
    if (response._last) return void (socket.destroySoon ? socket.destroySoon() : socket.end());
    if (this.#responses.length === PIPELINE_MAX - 1) socket.resume();
    if (this.#responses.length > 0) return this.#responses[0].assignSocket(socket);
    this.#isIdle = keepAliveTimeout > 0 && Boolean(socket.setTimeout);
    if (this.#isIdle) socket.setTimeout(keepAliveTimeout + keepAliveTimeoutBuffer);
  }

  #onTimeout(): void {
    const targets = [this.#incoming?.complete ? undefined : this.#incoming, this.#responses[0], this.#server];
    if (!targets.map((target) => target?.emit("timeout", this.socket)).includes(true)) this.socket.destroy();
  }

  #onSocketEnd(): void {
    const error = this.#hasFailed ? undefined : this.#parser.finish();
    const last = this.#responses.at(-1);
    if (error) this.#fail(error);
    else if (last && this.#server.httpAllowHalfOpen) last._last = true;
    else this.socket.end();
  }

  #fail(error: Error & { code?: string }): void {
    if (this.#hasFailed) return;
    this.#hasFailed = true;
    this.#incoming = undefined;
    if (this.#server.emit("clientError", error, this.socket)) return;
    const status = STATUSES[error.code ?? ""] ?? 400;
    if (this.socket.writable && !this.#responses[0]?._headerSent) this.socket.write(`HTTP/1.1 ${status} ${(STATUS_CODES as Record<number, string>)[status]}\r\nConnection: close\r\n\r\n`);
    this.socket.destroy(error);
  }

  #onClose(): void {
    this.#deadline?.close();
    this.#server._sockets.delete(this);
    for (const response of this.#responses.splice(0)) {
      response.req.destroy(connectionReset("aborted"));
      if (!response.socket) response.destroy();
    }
  }
}
