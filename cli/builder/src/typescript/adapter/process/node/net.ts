// The client side of `node:net`.

import { BlockList } from "#std/net/block-list.js";
import { SocketAddress } from "#std/net/socket-address.js";
import { currentContext } from "euston:engine";
import type { LookupAddress } from "node:dns";
import { addAbortSignal, Duplex } from "node:stream";
import { codedError, type Done } from "../../node/http-message.ts";
import { missing } from "../../node/missing.ts";
import { type Context, ROOT } from "../context.ts";
import { actualPort } from "../exchange.ts";
import type { Source } from "../loop.ts";
import { isIP } from "../network/addresses.ts";
import { needSockets, TcpConnection } from "../network/tcp.ts";
import { Handle, Immediate, Timeout } from "../timers.ts";
import dns from "./dns.ts";

export interface Options {
  host?: string;
  port?: number | string;
  family?: number;
  lookup?: typeof dns.lookup;
  timeout?: number;
  allowHalfOpen?: boolean;
  keepAlive?: boolean;
  keepAliveInitialDelay?: number;
  signal?: AbortSignal;
  [other: string]: unknown;
}

const UNSUPPORTED_OPTIONS = ["path", "fd", "localAddress", "localPort", "blockList", "onread"];

/** The arguments of `connect`: options, or a port and a host, or both; then a listener. */
export function connectArguments(args: unknown[]): [Options, (() => void) | undefined] {
  const [first, second] = args;
  const address = typeof first === "object" ? {} : Number(first) >= 0 ? { port: first, ...(typeof second === "string" && { host: second }) } : { path: first };
  return [Object.assign(address, ...args.filter((one) => typeof one === "object")) as Options, args.find((one) => typeof one === "function") as () => void];
}

export class Socket extends Duplex {
  connecting = false;
  pending = true;
  bytesRead = 0;
  bytesWritten = 0;
  timeout: number | undefined;
  remoteAddress: string | undefined;
  remotePort: number | undefined;
  remoteFamily: string | undefined;
  localAddress: string | undefined;
  localPort: number | undefined;
  _host: string | undefined;
  _timer: Timeout | undefined;
  readonly #handle = new Handle();
  #connection: TcpConnection | undefined;
  #context = ROOT;
  #keepAlive: [boolean, number] | undefined;
  #wantsInput = false;
  #output: { bytes: Uint8Array; done: Done } | undefined;

  constructor(options: Options = {}) {
    super({ allowHalfOpen: Boolean(options.allowHalfOpen), emitClose: false });
    if (options.signal) process.nextTick(addAbortSignal, options.signal, this);
    if (options.keepAlive) this.#keepAlive = [true, options.keepAliveInitialDelay ?? 0];
  }

  get readyState(): string {
    return this.connecting ? "opening" : this.readable ? (this.writable ? "open" : "readOnly") : this.writable ? "writeOnly" : "closed";
  }

  connect(...args: unknown[]): this {
    const [options, listener] = connectArguments(args);
    const unsupported = UNSUPPORTED_OPTIONS.find((name) => options[name]);
    if (unsupported) throw codedError("ENOTSUP", `the socket option ${unsupported} is not supported`);
    const port = Number(options.port);
    if (!Number.isInteger(port) || port < 0 || port > 65_535) throw Object.assign(new RangeError(`the port ${options.port} is not between 0 and 65535`), { code: "ERR_SOCKET_BAD_PORT" });
    needSockets();
    if (this.#connection) throw codedError("EISCONN", "the socket is already connected");
    if (this.destroyed) (this as unknown as { _undestroy(): void })._undestroy();
    if (listener) this.once("connect", listener);
    this.connecting = true;
    this.#context = currentContext();
    this.#handle._update(true);
    const connection = (this.#connection = new TcpConnection());
    this.#open(connection, (this._host = options.host || "localhost"), port, options).then(
      () => this.#connection === connection && process.nextTick(() => this.#start()),
      (error: Error) => this.#connection === connection && this.destroy(error),
    );
    return this;
  }

  /** Tries the host's addresses in turn. */
  async #open(connection: TcpConnection, host: string, port: number, { lookup = dns.lookup, family }: Options): Promise<void> {
    const found = isIP(host) ? host : await new Promise<LookupAddress[] | string>((resolve, reject) => lookup(host, { family, all: true }, (error: unknown, result: string) => (error ? reject(error) : resolve(result))));
    let failure: unknown;
    for (const address of typeof found === "string" ? [found] : found.map((one) => one.address)) {
      if (address !== host) this.emit("lookup", null, address, isIP(address), host);
      if (this.#connection !== connection) return;
      try {
        const local = await connection.open(address, actualPort(address, port), this.#source(this.#receive), this.#source(this.#flush));
        return void Object.assign(this, { remoteAddress: address, remotePort: port, remoteFamily: `IPv${isIP(address)}`, localAddress: local.address, localPort: local.port });
      } catch (error) {
        failure ??= error;
      }
    }
    throw failure ?? codedError("ENOTFOUND", `getaddrinfo ENOTFOUND ${host}`);
  }

  #source(onReady: () => void): Source {
    const context = (): Context => (this.#context.request?.isReleased ? this.#detach() : this.#context);
    return Object.defineProperty({ context: ROOT, onReady: onReady.bind(this) }, "context", { get: context });
  }

  /** A pooled socket's callbacks must not act with the stores, the transaction or the trace of the request that opened it. */
  #detach(): Context {
    return (this.#context = ROOT);
  }

  #start(): void {
    if (this.destroyed) return;
    this.connecting = this.pending = false;
    this._timer?.refresh();
    if (this.#keepAlive) this.setKeepAlive(...this.#keepAlive);
    this._read();
    this.#flush();
    this.emit("connect");
    this.emit("ready");
  }

  override _read(): void {
    this.#wantsInput = true;
    this.#connection?.awaitInput();
    this.#updateHandle();
  }

  #updateHandle(): void {
    this.#handle._update(Boolean(this.#connection && (this.connecting || this.#wantsInput || this.#output)));
  }

  #receive(): void {
    if (!this.#wantsInput) return;
    let bytes: Uint8Array | undefined;
    try {
      bytes = this.#connection?.read();
    } catch (error) {
      return void this.destroy(error as Error);
    }
    // A listener may throw.
    if (bytes) this.#connection?.awaitInput();
    if (bytes?.length === 0) return;
    if (!this._deliver(bytes)) this.#wantsInput = false;
    this.#updateHandle();
  }

  /** Returns whether the reader wants more. */
  _deliver(bytes: Uint8Array | undefined): boolean {
    this._timer?.refresh();
    if (!bytes) return this.push(null), this.read(0), false;
    this.bytesRead += bytes.length;
    return this.push(bytes);
  }

  override _writev(parts: { chunk: Buffer }[], done: Done): void {
    this._write(Buffer.concat(parts.map(({ chunk }) => chunk)), "", done);
  }

  override _write(bytes: Uint8Array, _: string, done: Done): void {
    if (!this.#connection) return done(codedError("ERR_SOCKET_CLOSED", "Socket is closed"));
    this.bytesWritten += bytes.length;
    this.#output = { bytes, done };
    if (!this.connecting) this.#flush();
  }

  override write(...args: unknown[]): boolean {
    this._noteWriter();
    return Reflect.apply(super.write, this, args) as boolean;
  }

  _noteWriter(): void {
    if (this.#context.request && this.#context.request !== currentContext().request) this.#detach();
  }

  #flush(): void {
    const output = this.#output;
    if (!output) return;
    this._timer?.refresh();
    let rest;
    try {
      rest = this.#connection?.write(output.bytes);
    } catch (error) {
      return void this.destroy(error as Error);
    }
    this.#output = rest && { bytes: rest, done: output.done };
    this.#updateHandle();
    if (!rest) output.done();
  }

  override _final(done: Done): void {
    if (this.connecting) return void this.once("connect", () => this._final(done));
    this.#connection?.shutDown();
    done();
  }

  override _destroy(error: Error | null, done: Done): void {
    const output = this.#output;
    this.#connection?.close();
    this.#connection = this.#output = undefined;
    [this.connecting, this.pending] = [false, true];
    this._timer?.close();
    this.#updateHandle();
    done(error);
    output?.done(error ?? codedError("ECANCELED", "write ECANCELED"));
    void new Immediate(() => this.emit("close", Boolean(error)));
  }

  /** WASI cannot reset a connection, so the peer reads the end of the stream. */
  resetAndDestroy(): this {
    return this.destroy();
  }

  destroySoon(): void {
    this.end(() => this.destroy());
  }

  address(): object {
    return this.localAddress ? { address: this.localAddress, family: this.remoteFamily, port: this.localPort } : {};
  }

  setTimeout(milliseconds: number, callback?: () => void): this {
    this.timeout = milliseconds;
    this._timer?.close();
    this._timer = milliseconds > 0 && !this.destroyed ? new Timeout(() => this.emit("timeout"), Math.min(milliseconds, 2 ** 31 - 1)).unref() : undefined;
    return !callback ? this : milliseconds > 0 ? this.once("timeout", callback) : this.off("timeout", callback);
  }

  setKeepAlive(isEnabled = false, delay = 0): this {
    this.#keepAlive = [Boolean(isEnabled), delay];
    if (!this.pending) this.#connection?.setKeepAlive(...this.#keepAlive);
    return this;
  }

  /** wasi:sockets leaves this to the host. */
  setNoDelay(): this {
    return this;
  }

  ref(): this {
    return this.#handle.ref(), this;
  }

  unref(): this {
    return this.#handle.unref(), this;
  }
}

function connect(...args: unknown[]): Socket {
  const [options] = connectArguments(args);
  const socket = new Socket(options);
  return (options.timeout ? socket.setTimeout(options.timeout) : socket).connect(...args);
}

export const Server = missing("a TCP or TLS server", "a process can serve only HTTP");

export default {
  Socket,
  Stream: Socket,
  connect,
  createConnection: connect,
  Server,
  createServer: Server,
  BlockList,
  SocketAddress,
  isIP,
  isIPv4: (text: unknown): boolean => isIP(text) === 4,
  isIPv6: (text: unknown): boolean => isIP(text) === 6,
};
