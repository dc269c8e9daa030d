// The server of `node:http`. The node has the connections, so each request has a socket object of its own.
// A server to which the node gives no requests can listen on a TCP port that the system chooses.

import { outOfRange } from "#std/errors/core.js";
import { validateBoolean, validateFunction, validateInteger, validateObject } from "#std/internal/validation.js";
import { EventEmitter } from "node:events";
import { codedError, IncomingMessage, NO_BODY, Socket } from "../../node/http-message.ts";
import type { HttpSocket } from "../../node/http/outgoing.ts";
import { type Exchange, listen, type Listener, offersRequests, peerOf } from "../exchange.ts";
import { parseHeaders } from "../headers.ts";
import { connectArguments } from "../network/connect-options.ts";
import { ServerConnection } from "../network/http-connection.ts";
import { Server as TcpServer } from "../network/server.ts";
import { takeUpgrades } from "../network/upgrades.ts";
import { settings } from "../settings.ts";
import { nextTick } from "../tasks.ts";
import { Timeout } from "../timers.ts";
import { ServerResponse } from "./http-response.ts";

export { ServerResponse };

/** The options that become properties. The node has its own limits for its connections. */
const NUMBERS = ["maxHeaderSize", "requestTimeout", "headersTimeout", "keepAliveTimeout", "keepAliveTimeoutBuffer", "connectionsCheckingInterval"];
const FLAGS = ["insecureHTTPParser", "requireHostHeader", "joinDuplicateHeaders", "rejectNonStandardBodyWrites"];

function serveSocket(this: Server, socket: HttpSocket): void {
  void new ServerConnection(this, socket);
}

export class ServerSocket extends Socket {
  _response: ServerResponse | undefined;
  _timer: Timeout | undefined;
  server: Server | undefined;

  get localPort(): number | undefined {
    return this.server?.address()?.port;
  }

  override setTimeout(milliseconds = 0, callback?: () => void): this {
    if (callback) this.once("timeout", callback);
    this._timer?.close();
    const expire = (): unknown => [this._response?.req, this._response, this.server].map((target) => target?.emit("timeout", this)).includes(true) || this.destroy();
    if (milliseconds > 0 && !this._response?.destroyed) this._timer = new Timeout(() => (expire(), this.emit("timeout")), milliseconds).unref();
    return this;
  }

  end(): this {
    return this.destroy();
  }

  override destroy(): this {
    this._response?.destroy();
    return super.destroy();
  }
}

export class Server extends TcpServer {
  timeout = 0;
  requestTimeout = 300_000;
  headersTimeout = 60_000;
  keepAliveTimeout = 5000;
  keepAliveTimeoutBuffer = 1000;
  maxHeadersCount: number | null = null;
  maxRequestsPerSocket = 0;
  maxHeaderSize: number | undefined;
  insecureHTTPParser: boolean | undefined;
  joinDuplicateHeaders: boolean | undefined;
  rejectNonStandardBodyWrites = false;
  requireHostHeader = true;
  httpAllowHalfOpen = false;
  shouldUpgradeCallback = (_request: IncomingMessage): boolean => this.listenerCount("upgrade") > 0;
  readonly _classes: { IncomingMessage: typeof IncomingMessage; ServerResponse: typeof ServerResponse };
  readonly _uniqueHeaders: string[] | undefined;
  /** Those to the node's requests. */
  readonly _responses = new Set<ServerResponse>();
  readonly _sockets = new Set<ServerConnection>();
  _servesSockets = true;
  #listener: Listener | undefined;
  #upgrades: TcpServer | undefined;
  #isReferenced = true;

  constructor(...args: unknown[]) {
    const options = (typeof args[0] === "function" ? {} : (args[0] ?? {})) as Record<string, unknown>;
    validateObject(options, "options");
    super({ ...options, allowHalfOpen: true });
    const secured = ["cert", "key", "pfx", "requestCert", "SNICallback"].find((name) => options[name]);
    if (secured) throw codedError("ENOTSUP", `the server's option ${secured} is not supported, because the gateway terminates TLS; use http.createServer`);
    for (const name of [...NUMBERS, ...FLAGS, "shouldUpgradeCallback"].filter((one) => options[one] !== undefined)) {
      if (NUMBERS.includes(name)) validateInteger(options[name], name, 0);
      else if (FLAGS.includes(name)) validateBoolean(options[name], `options.${name}`);
      else validateFunction(options[name], `options.${name}`);
      Reflect.set(this, name, options[name]);
    }
    if (options.headersTimeout === undefined) this.headersTimeout = Math.min(this.headersTimeout, this.requestTimeout);
    if (this.requestTimeout > 0 && this.headersTimeout > this.requestTimeout) throw outOfRange("headersTimeout", "<= requestTimeout", this.headersTimeout);
    this._classes = { IncomingMessage: options.IncomingMessage ?? IncomingMessage, ServerResponse: options.ServerResponse ?? ServerResponse } as never;
    this._uniqueHeaders = options.uniqueHeaders as string[] | undefined;
    const listener = args.find((argument) => typeof argument === "function");
    if (listener) this.on("request", listener as () => void);
    this.on("connection", serveSocket).on("newListener", (event: string) => this.#expect(event));
  }

  override get listening(): boolean {
    return this.#listener !== undefined || super.listening;
  }

  /** Prepares the node for an event that has a listener. */
  #expect(event: string | symbol): void {
    if (!this.#listener) return;
    if (event === "upgrade") this.#upgrades ??= takeUpgrades(this);
    if (event === "connect" || event === "checkContinue") console.warn(`warning: an HTTP server never emits "${event}" in a sandbox, because the node has the connections`);
  }

  override listen(...args: unknown[]): this {
    const [options, callback] = connectArguments(args);
    const port = Number(options.port) || 0;
    if (this.listening || (port === 0 && !options.path && this._servesSockets && settings.hasSockets && !offersRequests())) return super.listen(...args);
    if (callback) this.once("listening", callback);
    try {
      this.#listener = listen((exchange) => this._serve(exchange), port)._update(true, this.#isReferenced);
      this.off("connection", serveSocket).eventNames().forEach((event) => this.#expect(event));
      options.signal?.addEventListener("abort", () => this.close());
      nextTick(() => this.emit("listening"));
    } catch (error) {
      // Express passes the error to the callback of `listen`, where most programs ignore it.
      // Fastify tries each address of localhost.
      if (this.listenerCount("error") > 0 && !(options.host && (error as { code?: string }).code === "EADDRINUSE")) console.error((error as Error).message);
      nextTick(() => this.emit("error", Object.assign(error as Error, { syscall: "listen" })));
    }
    return this;
  }

  _serve(exchange: Exchange): unknown {
    const { head } = exchange;
    const headers = parseHeaders(head.headers);
    // Body parsers look for one of these two headers.
    if (head.hasBody && !/^(content-length|transfer-encoding):/m.test(head.headers)) headers.push(["transfer-encoding", "chunked"]);
    const socket = Object.assign(new ServerSocket(), peerOf(head.peer));
    socket.encrypted = head.isHttps;
    socket.server = this;
    const request = new IncomingMessage(socket, headers, head.hasBody ? { read: () => (socket._timer?.refresh(), exchange.read()), cancel: () => exchange.cancel() } : NO_BODY);
    request.method = head.method;
    request.url = head.target;
    const response = (socket._response = new ServerResponse(request)._assignExchange(exchange, this));
    if (this.timeout > 0) socket.setTimeout(this.timeout);
    if (this.emit("connection", socket)) response.once("close", () => socket.destroy());
    if (socket.destroyed) return undefined;
    const listeners = this.rawListeners("request");
    // Instrumentation replaces `emit`, which hides a listener's promise.
    return listeners.length === 1 && this.emit === EventEmitter.prototype.emit ? listeners[0].call(this, request, response) : this.emit("request", request, response);
  }

  override address(): { address: string; family: string; port: number } | null {
    return this.#listener ? { address: "::", family: "IPv6", port: this.#listener.port } : super.address();
  }

  /** As in Node.js, this waits for the upgraded connections, and does not close them. */
  override close(callback?: (error?: Error) => void): this {
    const [listener, upgrades] = [this.#listener, this.#upgrades];
    this.closeIdleConnections();
    if (!listener) return super.close(callback);
    this.#listener = this.#upgrades = undefined;
    if (callback) this.once("close", callback);
    let parts = upgrades ? 2 : 1;
    const onClosed = (): void => void (--parts === 0 && nextTick(() => this.emit("close")));
    upgrades?.close(onClosed);
    listener.close(onClosed);
    return this;
  }

  closeAllConnections(): void {
    for (const response of this._responses) response.destroy();
    for (const { socket } of this._sockets) socket.destroy();
  }

  closeIdleConnections(): void {
    for (const { socket, isIdle } of this._sockets) if (isIdle) socket.destroy();
  }

  override getConnections(callback: (error: null, count: number) => void): this {
    return nextTick(callback, null, (this.#listener?.openRequests ?? this._responses.size) + (this.#upgrades ?? this)._connections), this;
  }

  setTimeout(milliseconds: number, callback?: () => void): this {
    this.timeout = milliseconds;
    return callback ? this.on("timeout", callback) : this;
  }

  override ref(): this {
    this.#isReferenced = true;
    return this.#listener?.ref(), super.ref();
  }

  override unref(): this {
    this.#isReferenced = false;
    return this.#listener?.unref(), super.unref();
  }
}
