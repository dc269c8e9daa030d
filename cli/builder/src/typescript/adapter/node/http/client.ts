// ClientRequest. It gets a socket from its agent, and response-reader.ts reads the response from that.

import { invalidArgType } from "#std/errors/core.js";
import { validateBoolean, validateInteger, validateString } from "#std/internal/validation.js";
import { AsyncResource } from "node:async_hooks";
import { channel } from "node:diagnostics_channel";
import type { RequestOptions } from "node:http";
import { addAbortSignal } from "node:stream";
import { nextTick } from "#mode/loop.ts";
import { traceHeaders } from "#mode/outgoing.ts";
import type { IncomingMessage } from "../http-message.ts";
import { type Agent, type Options, socketFrom } from "./agent.ts";
import { checkDuration, coded, connectionReset, headersSent } from "./errors.ts";
import { type HeaderValue, toPairs, validateHeaderName } from "./headers.ts";
import { type HttpSocket, OutgoingMessage } from "./outgoing.ts";
import { ResponseReader } from "./response-reader.ts";

/** `request` of `node:http` or `node:https` sets `_defaultAgent`. */
type GivenOptions = Omit<RequestOptions, "agent"> & { agent?: Agent | false | null; _defaultAgent?: Agent; setDefaultHeaders?: boolean };

const WITHOUT_BODY = /^(GET|HEAD|DELETE|OPTIONS|TRACE|CONNECT)$/;
const channels = Object.fromEntries(["request.created", "request.start", "request.error", "response.finish"].map((name) => [name, channel(`http.client.${name}`)]));

function ignore(): void {}

function urlOptions(url: URL): GivenOptions {
  const { protocol, hostname, port, username, password, pathname, search } = url;
  const auth = (username || password) && { auth: `${decodeURIComponent(username)}:${decodeURIComponent(password)}` };
  return { ...(url as object), protocol, hostname: hostname.replace(/^\[|\]$/g, ""), path: pathname + search, ...(port && { port: Number(port) }), ...auth };
}

/** The arguments of `request`: a URL, options or both, and then a listener. */
export function requestArguments(args: unknown[]): [GivenOptions, (() => void) | undefined] {
  const first = (typeof args[0] === "string" ? new URL(args[0]) : args[0]) as (URL & GivenOptions) | undefined;
  // The result of the legacy `url.parse` is a set of options.
  const isUrl = first?.href && first.protocol && first.auth === undefined && first.path === undefined;
  const options = Object.assign(Object.create(null), isUrl ? urlOptions(first) : first, typeof args[1] === "object" && args[1]) as GivenOptions;
  return [options, args.find((one) => typeof one === "function") as () => void];
}

function checkPath(path: unknown): string {
  if (/[^\x21-\xff]/.test(String(path))) throw coded(TypeError, "ERR_UNESCAPED_CHARACTERS", "Request path contains unescaped characters");
  return String(path);
}

function checkOptions(options: GivenOptions): void {
  const { agent, method, maxHeaderSize } = options;
  if (agent !== undefined && agent !== null && agent !== false && typeof agent.addRequest !== "function") throw invalidArgType("options.agent", ["Agent-like Object", "undefined", "false"], agent);
  for (const name of ["hostname", "host"] as const) if (typeof (options[name] ?? "") !== "string") throw invalidArgType(`options.${name}`, ["string", "undefined", "null"], options[name]);
  for (const name of ["insecureHTTPParser", "joinDuplicateHeaders"] as const) if (options[name] !== undefined) validateBoolean(options[name], `options.${name}`);
  if (maxHeaderSize !== undefined) validateInteger(maxHeaderSize, "maxHeaderSize", 0);
  validateString(method ?? "", "options.method");
  if (method) validateHeaderName(method, "Method");
}

export class ClientRequest extends OutgoingMessage {
  /** `node:http` replaces this with its current `globalAgent`. */
  static defaultAgent: () => Agent;

  agent: Agent | undefined;
  method: string;
  host: string;
  protocol: string;
  timeout: number | undefined;
  res: IncomingMessage | null = null;
  aborted = false;
  reusedSocket = false;
  maxHeadersCount: number | null = null;
  declare maxHeaderSize: number | undefined;
  declare insecureHTTPParser: boolean | undefined;
  declare joinDuplicateHeaders: boolean | undefined;
  /** The socket's listener that emits `timeout`. */
  timeoutCb: (() => void) | null = null;
  /** The program has read the whole response. */
  _ended = false;
  _path: string;
  /** A pooled socket's events belong to the context of its current request. */
  readonly _scope = new AsyncResource("HTTPCLIENTREQUEST");

  constructor(...args: unknown[]) {
    super();
    const [given, listener] = requestArguments(args);
    checkOptions(given);
    const { signal, _defaultAgent: defaultAgent = ClientRequest.defaultAgent(), maxHeaderSize, insecureHTTPParser, joinDuplicateHeaders } = given;
    const agent = given.agent === false ? new (defaultAgent.constructor as typeof Agent)() : (given.agent ?? (typeof given.createConnection === "function" ? undefined : defaultAgent));
    this.agent = agent;
    this._path = checkPath(given.path || "/");
    this.protocol = given.protocol || defaultAgent.protocol;
    const expected = agent?.protocol || defaultAgent.protocol;
    if (this.protocol !== expected) throw coded(TypeError, "ERR_INVALID_PROTOCOL", `Protocol "${this.protocol}" not supported. Expected "${expected}"`);

    const defaultPort = given.defaultPort || agent?.defaultPort;
    this.host = given.hostname || given.host || "localhost";
    this.method = given.method?.toUpperCase() || "GET";
    this.timeout = given.timeout === undefined ? undefined : checkDuration(given.timeout, "timeout");
    Object.assign(this, { maxHeaderSize, insecureHTTPParser, joinDuplicateHeaders });
    this.useChunkedEncodingByDefault = !WITHOUT_BODY.test(this.method);
    this.shouldKeepAlive = Boolean(agent && (agent.keepAlive || Number.isFinite(agent.maxSockets)));
    this._uniqueHeaders = Array.isArray(given.uniqueHeaders) ? given.uniqueHeaders.flat() : undefined;
    if (signal) addAbortSignal(signal, this as never);
    if (listener) this.once("response", listener);

    const options = Object.assign(given, { host: this.host, port: given.port || defaultPort || 80 }) as Options;
    delete given.signal;
    this._addHeaders(given, Number(options.port) === defaultPort ? "" : `:${options.port}`);
    agent?._proxy?.()?.redirect(this, options);
    if (Array.isArray(given.headers) || this.hasHeader("expect")) this._implicitHeader();

    if (agent) agent.addRequest(this, options);
    else this._connectAlone({ ...options, path: options.socketPath });
    this._publish("request.created");
  }

  get path(): string {
    return this._path;
  }

  set path(path) {
    this._path = checkPath(path);
  }

  _addHeaders({ headers, auth, setDefaultHeaders = true, setHost = setDefaultHeaders }: GivenOptions, port: string): void {
    if (!setDefaultHeaders) this._removed = new Set(["connection", "content-length", "transfer-encoding"]);
    if (Array.isArray(headers)) for (const [name, value] of toPairs<HeaderValue>(headers)) this.appendHeader(name, value);
    else {
      for (const [name, value] of Object.entries(headers ?? {})) this.setHeader(name, value as HeaderValue);
      if (setHost && !this.getHeader("host")) this.setHeader("Host", `${/^(?!\[).*:.*:/.test(this.host) ? `[${this.host}]` : this.host}${port}`);
      if (auth && !this.getHeader("authorization")) this.setHeader("Authorization", `Basic ${Buffer.from(auth).toString("base64")}`);
    }
    if (this.agent && Array.isArray(this.getHeader("host")) && !Array.isArray(headers)) validateString(this.getHeader("host"), "options.headers.host");
  }

  _connectAlone(options: Options): void {
    const fail = (error: Error): void => nextTick(() => this._fail(error));
    try {
      socketFrom((done) => options.createConnection?.(options, done), (error, socket) => (error ? fail(error) : this.onSocket(socket)));
    } catch (error) {
      fail(error as Error);
    }
  }

  _publish(name: string, details?: object): void {
    if (channels[name].hasSubscribers) channels[name].publish({ request: this, ...details });
  }

  _fail(error: Error): void {
    this._publish("request.error", { error });
    this.emit("error", error);
  }

  override _implicitHeader(): void {
    if (this._header) throw headersSent("render");
    // The host's own client adds them at the same point, after the program has signed its headers.
    if (!this.hasHeader("traceparent")) for (const pair of this._scope.runInAsyncScope(traceHeaders)) this._values.set(pair[0], pair);
    this._storeHeader(`${this.method} ${this.path} HTTP/1.1\r\n`);
  }

  /** Node.js would send the body of a GET or a DELETE without its length, and the server would take it for a request. */
  _expectBody(chunk: unknown): void {
    if (!this._header && typeof chunk !== "function" && (chunk as string | undefined)?.length && this.method !== "CONNECT" && !this.hasHeader("upgrade")) this.useChunkedEncodingByDefault = true;
  }

  override write(chunk: unknown, encoding?: unknown, callback?: unknown): boolean {
    return this._expectBody(chunk), super.write(chunk, encoding, callback);
  }

  override end(chunk?: unknown, encoding?: unknown, callback?: unknown): this {
    return this._expectBody(chunk), super.end(chunk, encoding, callback);
  }

  override _finish(): void {
    super._finish();
    this._publish("request.start");
  }

  /** An agent calls this with a socket, or with the reason why there is none. */
  onSocket(socket: HttpSocket | null | undefined, error?: Error | null): void {
    this._scope.runInAsyncScope(() => {
      const reader = socket && !error ? new ResponseReader(this, socket) : undefined;
      nextTick(() => (reader && !this.destroyed ? this._start(socket as HttpSocket, reader) : this._abandon(socket, reader, error)));
    });
  }

  _start(socket: HttpSocket, reader: ResponseReader): void {
    this.socket = socket;
    reader.start();
    if (this.timeout !== undefined || this.agent?.options?.timeout) this._watchTimeout();
    this.emit("socket", socket);
    this._flush();
  }

  /** Ends a request that has not used its socket. */
  _abandon(socket: HttpSocket | null | undefined, reader: ResponseReader | undefined, given: Error | null | undefined): void {
    const error = given ?? this.errored ?? (this.aborted ? undefined : connectionReset("socket hang up"));
    this.destroyed = true;
    if (socket && reader && this.agent && !socket.destroyed) {
      reader.stop();
      // The connection may still fail, with no request to report that to.
      socket.off("error", ignore).once("error", ignore).emit("free");
    } else socket?.destroy();
    if (error && !socket?._hadError) this._fail(error);
    this._emitClose();
  }

  _watchTimeout(): void {
    if (this.timeoutCb) return;
    const emitTimeout = (this.timeoutCb = () => void this._scope.runInAsyncScope(() => this.emit("timeout")));
    this._withSocket((socket) => socket.once("timeout", emitTimeout));
  }

  /** Unlike the option `timeout`, this does not apply while the socket connects. */
  override setTimeout(given: number, callback?: () => void): this {
    if (this._ended) return this;
    const milliseconds = checkDuration(given, "msecs");
    this._watchTimeout();
    if (callback) this.once("timeout", callback);
    this._withSocket((socket) => (socket.connecting ? socket.once("connect", () => socket.setTimeout(milliseconds)) : socket.setTimeout(milliseconds)));
    return this;
  }

  clearTimeout(callback?: () => void): void {
    this.setTimeout(0, callback);
  }

  setNoDelay(isEnabled?: boolean): void {
    this._withSocket((socket) => socket.setNoDelay(isEnabled));
  }

  setSocketKeepAlive(isEnabled?: boolean, delay?: number): void {
    this._withSocket((socket) => socket.setKeepAlive(isEnabled, delay));
  }

  abort(): void {
    if (this.aborted) return;
    this.aborted = true;
    nextTick(() => this.emit("abort"));
    this.destroy();
  }

  override destroy(error?: Error): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    this.errored = error;
    this.res?._dump();
    this.socket?.destroy(error);
    return this;
  }
}
