// The server of `node:http`. The node has the connections, so each request has a socket object of its own.

import { EventEmitter } from "node:events";
import { codedError, IncomingMessage, Socket } from "../../node/http-message.ts";
import { type Exchange, listen, type Listener } from "../exchange.ts";
import { parseHeaders } from "../headers.ts";
import { nextTick } from "../tasks.ts";
import { Timeout } from "../timers.ts";
import { ServerResponse } from "./http-response.ts";

export { ServerResponse };

function warnIfUnreported(event: string | symbol): void {
  if (event === "upgrade" || event === "connect" || event === "checkContinue") console.warn(`warning: an HTTP server never emits "${event}" in a sandbox, because the node has the connections`);
}

export function peerOf(address: string): { remoteAddress: string; remoteFamily: string } {
  return { remoteAddress: address || "127.0.0.1", remoteFamily: address.includes(":") ? "IPv6" : "IPv4" };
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

export class Server extends EventEmitter {
  timeout = 0;
  #listener: Listener | undefined;
  #isReferenced = true;
  readonly #responses = new Set<ServerResponse>();

  constructor(...args: unknown[]) {
    super();
    const options = (typeof args[0] === "object" && args[0]) as Record<string, unknown> | undefined;
    const secured = ["cert", "key", "pfx", "requestCert", "SNICallback"].find((name) => options?.[name]);
    if (secured) throw codedError("ENOTSUP", `the server's option ${secured} is not supported, because the gateway terminates TLS; use http.createServer`);
    const listener = args.find((argument) => typeof argument === "function");
    if (listener) this.on("request", listener as () => void);
    this.on("newListener", (event: string) => this.listening && warnIfUnreported(event));
  }

  get listening(): boolean {
    return this.#listener !== undefined;
  }

  listen(...args: unknown[]): this {
    if (this.#listener) throw codedError("ERR_SERVER_ALREADY_LISTEN", "Listen method has been called more than once without closing.");
    const callback = args.find((argument) => typeof argument === "function");
    if (callback) this.once("listening", callback as () => void);
    const options = (args[0] ?? {}) as { port?: unknown; host?: string; signal?: AbortSignal };
    try {
      this.#listener = listen((exchange) => this._serve(exchange), Number(options.port ?? args[0]) || 0)._update(true, this.#isReferenced);
      this.eventNames().forEach(warnIfUnreported);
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
    const request = new IncomingMessage(socket, headers, head.hasBody ? { read: () => (socket._timer?.refresh(), exchange.read()), cancel: () => exchange.cancel() } : undefined);
    request.method = head.method;
    request.url = head.target;
    const response = (socket._response = new ServerResponse(request, exchange, this.#responses));
    if (this.timeout > 0) socket.setTimeout(this.timeout);
    if (this.emit("connection", socket)) response.once("close", () => socket.destroy());
    if (socket.destroyed) return undefined;
    const listeners = this.rawListeners("request");
    // Instrumentation replaces `emit`, which hides a listener's promise.
    return listeners.length === 1 && this.emit === EventEmitter.prototype.emit ? listeners[0].call(this, request, response) : this.emit("request", request, response);
  }

  address(): { address: string; family: string; port: number } | null {
    return this.#listener ? { address: "::", family: "IPv6", port: this.#listener.port } : null;
  }

  close(callback?: (error?: Error) => void): this {
    const listener = this.#listener;
    this.#listener = undefined;
    if (callback && listener) this.once("close", callback);
    else if (callback) nextTick(callback, codedError("ERR_SERVER_NOT_RUNNING", "Server is not running."));
    listener?.close(() => nextTick(() => this.emit("close")));
    return this;
  }

  closeAllConnections(): void {
    for (const response of this.#responses) response.destroy();
  }

  /** The process has none. */
  closeIdleConnections(): void {}

  getConnections(callback: (error: null, count: number) => void): this {
    return nextTick(callback, null, this.#listener?.openRequests ?? this.#responses.size), this;
  }

  setTimeout(milliseconds: number, callback?: () => void): this {
    this.timeout = milliseconds;
    return callback ? this.on("timeout", callback) : this;
  }

  ref(): this {
    this.#isReferenced = true;
    return this.#listener?.ref(), this;
  }

  unref(): this {
    this.#isReferenced = false;
    return this.#listener?.unref(), this;
  }
}
