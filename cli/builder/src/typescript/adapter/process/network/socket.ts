// `net.Socket`.

import { invalidArgValue } from "#std/errors/core.js";
import { validateFunction, validateNumber } from "#std/internal/validation.js";
import { currentContext } from "euston:engine";
import type { LookupAddress } from "node:dns";
import type { AddressInfo } from "node:net";
import { addAbortSignal, Duplex, type DuplexOptions } from "node:stream";
import { codedError, type Done } from "../../node/http-message.ts";
import { checkDuration, coded } from "../../node/http/errors.ts";
import { type Context, ROOT } from "../context.ts";
import { actualPort } from "../exchange.ts";
import type { Source } from "../loop.ts";
import dns from "../node/dns.ts";
import { nextTick } from "../tasks.ts";
import { Handle, Immediate, Timeout } from "../timers.ts";
import { isIP } from "./addresses.ts";
import { checkConnect, connectArguments, type Options } from "./connect-options.ts";
import { type Accepted, needSockets, TcpConnection } from "./tcp.ts";

/** Carries a socket's bytes in place of its own connection. See http-route.ts. */
export interface Detour {
  /** The socket that it forwards to, if any. */
  inner?: Socket;
  write(bytes: Uint8Array, done: Done): void;
  resume(): void;
  close(): void;
}

function streamOptions(options: Options): DuplexOptions {
  for (const name of ["objectMode", "readableObjectMode", "writableObjectMode"]) if (options[name]) throw invalidArgValue(`options.${name}`, options[name], "is not supported");
  if (options.keepAliveInitialDelay !== undefined) validateNumber(options.keepAliveInitialDelay, "options.keepAliveInitialDelay");
  const { allowHalfOpen, highWaterMark, readableHighWaterMark, writableHighWaterMark } = options;
  return { allowHalfOpen: Boolean(allowHalfOpen), emitClose: false, highWaterMark, readableHighWaterMark, writableHighWaterMark } as DuplexOptions;
}

export class Socket extends Duplex {
  connecting = false;
  pending = true;
  bytesRead = 0;
  timeout: number | undefined;
  remoteAddress: string | undefined;
  remotePort: number | undefined;
  remoteFamily: string | undefined;
  localAddress: string | undefined;
  localPort: number | undefined;
  localFamily: string | undefined;
  server: object | null = null;
  _server: { _release(): void } | null = null;
  /** Those that have left the stream's buffer. */
  _bytesDispatched = 0;
  _detour: Detour | undefined;
  /** Gets the address of the host's name, and the error of a connection that cannot be opened. */
  _findDetour: ((outcome: string | NodeJS.ErrnoException) => Detour | undefined) | undefined;
  _host: string | undefined;
  _timer: Timeout | undefined;
  readonly #handle = new Handle();
  #connection: TcpConnection | undefined;
  #context = ROOT;
  #keepAlive: [boolean, number] | undefined;
  #wantsInput = false;
  #output: { bytes: Uint8Array; done: Done } | undefined;

  constructor(options: Options = {}) {
    super(streamOptions(options));
    // A subclass is not yet ready to be destroyed.
    if (options.signal?.aborted) nextTick(addAbortSignal, options.signal, this);
    else if (options.signal) addAbortSignal(options.signal, this);
    if (options.keepAlive) this.#keepAlive = [true, options.keepAliveInitialDelay ?? 0];
  }

  get readyState(): string {
    return this.connecting ? "opening" : this.readable ? (this.writable ? "open" : "readOnly") : this.writable ? "writeOnly" : "closed";
  }

  get bytesWritten(): number | undefined {
    return (this as { writableBuffer?: { chunk: Buffer }[] }).writableBuffer?.reduce((sum, { chunk }) => sum + chunk.length, this._bytesDispatched);
  }

  get bufferSize(): number | undefined {
    return this.destroyed ? undefined : this.writableLength;
  }

  connect(...args: unknown[]): this {
    const [options, listener] = connectArguments(args);
    const port = checkConnect(options);
    needSockets();
    if (this.#connection) throw codedError("EISCONN", "the socket is already connected");
    if (this.destroyed) Object.assign(this as unknown as { _undestroy(): void }, { bytesRead: 0, _bytesDispatched: 0 })._undestroy();
    if (listener) this.once("connect", listener);
    this.connecting = true;
    this.#context = currentContext();
    this.#handle._update(true);
    const connection = (this.#connection = new TcpConnection());
    const unlessClosed = (action: () => void): void => nextTick(() => this.#connection === connection && action());
    this.#open(connection, (this._host = options.host || "localhost"), port, options).then(
      (detour) => unlessClosed(() => (detour ? this._takeDetour(detour) : this.#start())),
      (error: Error) => unlessClosed(() => this._failToConnect(error)),
    );
    return this;
  }

  async #lookUp(host: string, { lookup = dns.lookup, family, hints }: Options): Promise<string[]> {
    try {
      const found = await new Promise<LookupAddress[] | string>((resolve, reject) => lookup(host, { family, hints, all: true }, (error: unknown, result: string) => (error ? reject(error) : resolve(result))));
      const addresses = typeof found === "string" ? [found] : [found].flat().map((one) => one?.address);
      const invalid = addresses.findIndex((address) => !isIP(address));
      if (invalid >= 0) throw coded(TypeError, "ERR_INVALID_IP_ADDRESS", `Invalid IP address: ${addresses[invalid]}`);
      return addresses;
    } catch (error) {
      this.emit("lookup", error, undefined, undefined, host);
      throw error;
    }
  }

  /** Tries the host's addresses in turn. */
  async #open(connection: TcpConnection, host: string, port: number, options: Options): Promise<Detour | undefined> {
    let failure: unknown;
    for (const address of isIP(host) ? [host] : await this.#lookUp(host, options)) {
      if (address !== host) this.emit("lookup", null, address, isIP(address), host);
      if (this.#connection !== connection) return undefined;
      const detour = this._findDetour?.(address);
      if (detour) return detour;
      try {
        if (options.blockList?.check(address, isIP(address) === 6 ? "ipv6" : "ipv4")) throw codedError("ERR_IP_BLOCKED", `IP(${address}) is blocked by net.BlockList`);
        const local = await connection.open(address, actualPort(address, port), this.#source(this.#receive), this.#source(this.#flush), options);
        return void this.#describe(local, { address, port, family: `IPv${isIP(address)}` });
      } catch (error) {
        failure ??= error;
      }
    }
    throw failure ?? codedError("ENOTFOUND", `getaddrinfo ENOTFOUND ${host}`);
  }

  #describe(local: AddressInfo, peer: AddressInfo): void {
    Object.assign(this, { remoteAddress: peer.address, remotePort: peer.port, remoteFamily: peer.family, localAddress: local.address, localPort: local.port, localFamily: local.family });
  }

  /** Makes this the socket of a server's connection. */
  _adopt(accepted: Accepted, isPaused: boolean): this {
    const connection = (this.#connection = new TcpConnection());
    this.#context = currentContext();
    this.pending = false;
    try {
      this.#describe(connection.adopt(accepted, this.#source(this.#receive), this.#source(this.#flush)), connection.peer);
    } catch {
      // The peer has reset the connection, which the first read reports.
    }
    if (this.#keepAlive) this.setKeepAlive(...this.#keepAlive);
    if (isPaused) this.pause();
    else this._read();
    return this;
  }

  _failToConnect(error: Error): void {
    const detour = this._findDetour?.(error);
    if (detour) this._takeDetour(detour);
    else this.destroy(error);
  }

  _takeDetour(detour: Detour): void {
    const [output, wasConnecting] = [this.#output, this.connecting];
    this.#connection?.close();
    this.#connection = this.#output = this._findDetour = undefined;
    this._detour = detour;
    this.connecting = this.pending = false;
    this.#updateHandle();
    if (output) detour.write(output.bytes, output.done);
    if (wasConnecting) this.emit("connect");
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
    if (!this.isPaused()) this._read();
    else if (this.#wantsInput) this.#connection?.awaitInput();
    this.#updateHandle();
    // The callback of a waiting write follows these events.
    nextTick(() => this.#flush());
    this.emit("connect");
    this.emit("ready");
  }

  override _read(): void {
    if (this._detour) return this._detour.resume();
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
    if (!this.#connection && !this._detour) return done(codedError("ERR_SOCKET_CLOSED", "Socket is closed"));
    this._bytesDispatched += bytes.length;
    if (this._detour) return this._timer?.refresh(), this._detour.write(bytes, done);
    this.#output = { bytes, done };
    this.#flush();
  }

  override write(...args: unknown[]): boolean {
    this._noteWriter();
    if (this.writableEnded && this.readableEnded && !this.allowHalfOpen) {
      const error = codedError("EPIPE", "This socket has been ended by the other party");
      if (typeof args.at(-1) === "function") nextTick(args.at(-1) as Done, error);
      return this.destroy(error), false;
    }
    return Reflect.apply(super.write, this, args) as boolean;
  }

  _noteWriter(): void {
    if (this.#context.request && this.#context.request !== currentContext().request) this.#detach();
  }

  #flush(): void {
    const output = this.#output;
    if (!output || this.connecting) return;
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
    if (this._detour?.inner) return void this._detour.inner.end(() => done());
    this.#connection?.shutDown();
    done();
  }

  override _destroy(error: Error | null, done: Done): void {
    const [output, wasConnecting] = [this.#output, this.connecting];
    this.#connection?.close();
    this._detour?.close();
    this.#connection = this.#output = undefined;
    [this.connecting, this.pending] = [false, true];
    this._timer?.close();
    this.#updateHandle();
    done(error);
    output?.done(error ?? (wasConnecting ? codedError("ERR_SOCKET_CLOSED_BEFORE_CONNECTION", "Socket closed before the connection was established") : codedError("ECANCELED", "write ECANCELED")));
    this._server?._release();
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
    return this.localAddress ? { address: this.localAddress, family: this.localFamily, port: this.localPort } : {};
  }

  setTimeout(given: number, callback?: () => void): this {
    if (this.destroyed) return this;
    const milliseconds = checkDuration(given, "msecs");
    if (callback !== undefined) validateFunction(callback, "callback");
    this.timeout = given;
    this._timer?.close();
    this._timer = milliseconds > 0 ? new Timeout(() => this.emit("timeout"), milliseconds).unref() : undefined;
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
    return this.#handle.ref(), this._detour?.inner?.ref(), this;
  }

  unref(): this {
    return this.#handle.unref(), this._detour?.inner?.unref(), this;
  }
}
