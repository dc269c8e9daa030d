// `net.Server`.

import { invalidArgType, invalidArgValue } from "#std/errors/core.js";
import { validateAbortSignal } from "#std/internal/validation.js";
import { currentContext } from "euston:engine";
import { EventEmitter } from "node:events";
import type { AddressInfo } from "node:net";
import { codedError } from "../../node/http-message.ts";
import { derive, runIn } from "../context.ts";
import dns from "../node/dns.ts";
import { guarded, nextTick } from "../tasks.ts";
import { Handle } from "../timers.ts";
import { isIP } from "./addresses.ts";
import { checkPort, connectArguments, type Options } from "./connect-options.ts";
import { Socket } from "./socket.ts";
import { type Accepted, needSockets, TcpListener } from "./tcp.ts";

export class Server extends EventEmitter {
  maxConnections: number | undefined;
  allowHalfOpen: boolean;
  pauseOnConnect: boolean;
  _connections = 0;
  readonly #options: Options;
  readonly #handle = new Handle();
  #listener: TcpListener | undefined;
  /** Identifies the last call of `listen`, until `close`. */
  #attempt: object | undefined;

  constructor(...args: unknown[]) {
    super();
    const [given, listener] = typeof args[0] === "function" ? [{}, args[0]] : args;
    if (typeof (given ?? {}) !== "object") throw invalidArgType("options", "Object", given);
    this.#options = (given ?? {}) as Options;
    this.allowHalfOpen = Boolean(this.#options.allowHalfOpen);
    this.pauseOnConnect = Boolean(this.#options.pauseOnConnect);
    if (typeof listener === "function") this.on("connection", listener as () => void);
  }

  get listening(): boolean {
    return this.#listener !== undefined;
  }

  listen(...args: unknown[]): this {
    if (this.listening) throw codedError("ERR_SERVER_ALREADY_LISTEN", "Listen method has been called more than once without closing.");
    const [options, callback] = connectArguments(args);
    const { host, signal } = options;
    if (options.path || options.fd !== undefined) throw codedError("ENOTSUP", "a server can listen only on a TCP port");
    if (args[0] && typeof args[0] === "object" && !("port" in options)) throw invalidArgValue("options", args[0], 'must have the property "port" or "path"');
    if (!/number|string/.test(typeof (options.port ?? 0))) throw invalidArgValue("options", options);
    const port = checkPort(options.port ?? 0, "options.port");
    if (signal !== undefined) validateAbortSignal(signal, "options.signal");
    needSockets();
    if (callback) this.once("listening", callback);
    if (signal?.aborted) nextTick(() => this.close());
    else signal?.addEventListener("abort", () => this.close(), { once: true });
    const attempt = (this.#attempt = {});
    const bind = (error: Error | null, address: string): void => {
      if (this.#attempt !== attempt) return;
      try {
        if (error) throw error;
        this._bind(address, port);
        nextTick(() => this.listening && this.emit("listening"));
      } catch (failure) {
        nextTick(() => this.emit("error", failure));
      }
    };
    if (!host) bind(null, "::");
    else if (isIP(host)) nextTick(bind, null, host);
    else dns.lookup(host, bind);
    return this;
  }

  _bind(address: string, port: number): void {
    // The connections outlast a request that has started the server.
    const context = currentContext().request ? derive({ request: undefined }) : currentContext();
    this.#listener = new TcpListener(address, port, (accepted) => runIn(context, () => guarded(() => this.#accept(accepted))));
    this.#handle._update(true);
  }

  #accept(accepted: Accepted): void {
    const { keepAlive, keepAliveInitialDelay, highWaterMark, blockList } = this.#options;
    const socket = new Socket({ allowHalfOpen: this.allowHalfOpen, keepAlive, keepAliveInitialDelay, highWaterMark })._adopt(accepted, this.pauseOnConnect);
    const { localAddress, localPort, localFamily, remoteAddress = "", remotePort, remoteFamily } = socket;
    if (blockList?.check(remoteAddress, isIP(remoteAddress) === 6 ? "ipv6" : "ipv4")) return void socket.destroy();
    if (this._connections >= (this.maxConnections ?? Infinity)) return socket.destroy(), void this.emit("drop", { localAddress, localPort, localFamily, remoteAddress, remotePort, remoteFamily });
    this._connections++;
    this.emit("connection", Object.assign(socket, { server: this, _server: this }));
  }

  /** A socket calls this when it is destroyed. */
  _release(): void {
    this._connections--;
    this.#closeIfDrained();
  }

  #closeIfDrained(): void {
    if (!this.#listener && this._connections === 0) nextTick(() => this.emit("close"));
  }

  address(): AddressInfo | null {
    return this.#listener ? { ...this.#listener.address } : null;
  }

  close(callback?: (error?: Error) => void): this {
    const error = this.#listener ? [] : [codedError("ERR_SERVER_NOT_RUNNING", "Server is not running.")];
    if (typeof callback === "function") this.once("close", () => callback.call(this, ...error));
    this.#listener?.close();
    this.#listener = this.#attempt = undefined;
    this.#handle._update(false);
    this.#closeIfDrained();
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.listening) await new Promise((resume) => this.close(resume));
  }

  /** With `captureRejections`, this gets the failure of an asynchronous listener. */
  [Symbol.for("nodejs.rejection")](error: Error, event: string, socket: Socket): void {
    if (event === "connection") socket.destroy(error);
    else this.emit("error", error);
  }

  getConnections(callback: (error: null, count: number) => void): this {
    return nextTick(callback, null, this._connections), this;
  }

  ref(): this {
    return this.#handle.ref(), this;
  }

  unref(): this {
    return this.#handle.unref(), this;
  }
}
