// The agents, which open and pool sockets. Packages override their methods and read their tables, so both are Node.js's.

import { invalidArgType, invalidArgValue, outOfRange } from "#std/errors/core.js";
import { EventEmitter } from "node:events";
import { connect } from "#mode/outgoing.ts";
import type { ClientRequest } from "./client.ts";
import type { HttpSocket } from "./outgoing.ts";
import { type Proxy, proxyFrom } from "./proxy.ts";

export type OnSocket = (error: Error | null, socket?: HttpSocket) => void;

/** Those of a request, an agent, and `net.connect` or `tls.connect` together. */
export interface Options {
  host?: string;
  port?: number | string;
  path?: string | null;
  socketPath?: string;
  servername?: string;
  timeout?: number;
  createConnection?: (options: Options, done: OnSocket) => HttpSocket | undefined;
  [other: string]: unknown;
}

type Table<T> = Record<string, T[] | undefined>;

/** Requests share a TLS socket only if they agree in these. */
const TLS_IDENTITY = "ca cert clientCertEngine ciphers key pfx rejectUnauthorized servername minVersion maxVersion secureProtocol crl honorCipherOrder ecdhCurve dhparam secureOptions sessionIdContext sigalgs privateKeyIdentifier privateKeyEngine".split(" ");
/** The options of each request that waits for a socket. */
const waiting = new WeakMap<ClientRequest, Options>();
/** Numbers for the functions and objects that decide which server is trusted. */
const verifiers = new WeakMap<object, number>();
let lastVerifier = 0;

/** `create` returns its socket, passes it to its callback, or both. */
export function socketFrom(create: (done: OnSocket) => HttpSocket | undefined, onSocket: OnSocket): void {
  let isDone = false;
  const done: OnSocket = (error, socket) => isDone || ((isDone = true), onSocket(error, socket));
  const socket = create(done);
  if (socket) done(null, socket);
}

function remove<T>(table: Table<T>, name: string, item: T): void {
  const index = table[name]?.indexOf(item) ?? -1;
  if (index >= 0) table[name]?.splice(index, 1);
  if (table[name]?.length === 0) delete table[name];
}

/** The name for TLS is that in the header Host, unless it is an address. */
function serverName(request: ClientRequest, host = ""): string {
  const name = String(request.getHeader?.("host") || host).replace(/:\d*$/, "");
  return /^[\d.]+$|[:[]/.test(name) ? "" : name;
}

function optionsFor(agent: Agent, request: ClientRequest, given: Options): Options {
  const options = Object.assign(Object.create(null), given, agent.options) as Options;
  if (options.socketPath) options.path = options.socketPath;
  if (!options.servername && options.servername !== "") options.servername = serverName(request, options.host);
  return options;
}

function assign(agent: Agent, request: ClientRequest, socket: HttpSocket): void {
  request.onSocket(socket);
  if (request.timeout !== undefined && request.timeout !== (agent.options.timeout || 0)) socket.setTimeout(request.timeout);
}

function track(agent: Agent, socket: HttpSocket, options: Options): void {
  const onClose = (): void => (agent.totalSocketCount--, agent.removeSocket(socket, options));
  const listeners = Object.entries({
    free: () => agent.emit("free", socket, options),
    close: onClose,
    timeout: () => Object.values(agent.freeSockets).some((list) => list?.includes(socket)) && socket.destroy(),
    agentRemove: () => (onClose(), listeners.forEach(([event, listener]) => socket.off(event, listener))),
  }) as [string, () => void][];
  agent.totalSocketCount++;
  for (const [event, listener] of listeners) socket.on(event, listener);
}

/** Bytes that arrive between two requests would be taken as the next response. */
function discardIdle(this: HttpSocket): void {
  this.destroy().emit("agentRemove");
}

/** Gives a socket to the next request, keeps it, or closes it. */
function onFree(this: Agent, socket: HttpSocket, options: Options): void {
  if (!socket.writable) return void socket.destroy();
  const name = this.getName(options);
  const next = this.requests[name]?.[0];
  if (next) return remove(this.requests, name, next), assign(this, next, socket);

  const idle = this.freeSockets[name] ?? [];
  const hasRoom = this.totalSocketCount <= this.maxTotalSockets && idle.length + (this.sockets[name]?.length ?? 0) <= this.maxSockets && idle.length < this.maxFreeSockets;
  if (!this.keepAlive || !socket._httpMessage?.shouldKeepAlive || !hasRoom || !this.keepSocketAlive(socket)) return void socket.destroy();
  this.freeSockets[name] = idle;
  socket._httpMessage = null;
  this.removeSocket(socket, options);
  idle.push(socket.once("error", discardIdle).once("data", discardIdle));
}

export class Agent extends EventEmitter {
  static defaultMaxSockets = Infinity;

  // Subclasses have accessors for some of these, which a field would hide.
  declare options: Options;
  declare protocol: string;
  declare defaultPort: number;
  declare keepAlive: boolean;
  declare keepAliveMsecs: number;
  declare maxSockets: number;
  declare maxFreeSockets: number;
  declare maxTotalSockets: number;
  declare scheduling: string;
  /** How long before a server's announced timeout an idle socket is closed. */
  declare agentKeepAliveTimeoutBuffer: number;
  /** Each by `getName`. */
  requests: Table<ClientRequest> = Object.create(null);
  sockets: Table<HttpSocket> = Object.create(null);
  freeSockets: Table<HttpSocket> = Object.create(null);
  totalSocketCount = 0;
  _proxy: () => Proxy | undefined;

  constructor(given?: Options) {
    super();
    const options = (this.options = Object.assign(Object.create(null), { noDelay: true }, given, { path: null }));
    const { maxTotalSockets = Infinity, agentKeepAliveTimeoutBuffer: margin } = options;
    if (typeof maxTotalSockets !== "number") throw invalidArgType("maxTotalSockets", "number", maxTotalSockets);
    if (!(maxTotalSockets >= 1)) throw outOfRange("maxTotalSockets", ">= 1", maxTotalSockets);
    this.defaultPort = options.defaultPort || 80;
    this.protocol = options.protocol || "http:";
    this.keepAlive = options.keepAlive || false;
    this.keepAliveMsecs = options.keepAliveMsecs || 1000;
    this.maxSockets = options.maxSockets || (Agent.prototype.constructor as typeof Agent).defaultMaxSockets;
    this.maxFreeSockets = options.maxFreeSockets || 256;
    this.maxTotalSockets = maxTotalSockets;
    this.agentKeepAliveTimeoutBuffer = Number.isFinite(margin) && margin >= 0 ? margin : 1000;
    this.scheduling = options.scheduling || "lifo";
    if (!["fifo", "lifo"].includes(this.scheduling)) throw invalidArgValue("scheduling", this.scheduling, "must be one of: 'fifo', 'lifo'");
    const proxy = options.proxyEnv ? proxyFrom(options.proxyEnv, options.protocol || "http:") : undefined;
    this._proxy = () => proxy;
    this.on("free", onFree);
  }

  getName({ host, port, localAddress, family, socketPath }: Options = {}): string {
    return `${host || "localhost"}:${port || ""}:${localAddress || ""}${family === 4 || family === 6 ? `:${family}` : ""}${socketPath ? `:${socketPath}` : ""}`;
  }

  createConnection(...args: unknown[]): HttpSocket | undefined {
    return open(this, false, args);
  }

  addRequest(request: ClientRequest, given: Options | string, port?: number, localAddress?: string): void {
    const options = optionsFor(this, request, typeof given === "string" ? { host: given, port, localAddress } : given);
    const name = this.getName(options);
    const usable = this.freeSockets[name]?.filter((one) => !one.destroyed && !one.readableEnded);
    const socket = this.scheduling === "fifo" ? usable?.[0] : usable?.at(-1);
    const active = (this.sockets[name] ??= []);
    if (socket) {
      remove(this.freeSockets, name, socket);
      this.reuseSocket(socket, request);
      assign(this, request, socket);
      active.push(socket);
    } else if (active.length < this.maxSockets && this.totalSocketCount < this.maxTotalSockets) {
      this.createSocket(request, options, (error, made) => (error ? request.onSocket(made, error) : assign(this, request, made as HttpSocket)));
    } else {
      waiting.set(request, options);
      (this.requests[name] ??= []).push(request);
    }
  }

  createSocket(request: ClientRequest, given: Options, done: OnSocket): void {
    const options = optionsFor(this, request, given);
    const name = this.getName(options);
    const timeout = request.timeout || this.options.timeout;
    Object.assign(options, { encoding: null }, timeout && { timeout }, this.keepAlive && { keepAlive: true, keepAliveInitialDelay: this.keepAliveMsecs });
    socketFrom((onSocket) => this.createConnection(options, onSocket), (error, socket) => {
      if (error || !socket) return done(error);
      (this.sockets[name] ??= []).push(socket);
      track(this, socket, options);
      done(null, socket);
    });
  }

  /** Also opens a socket for a request that has waited for the room. */
  removeSocket(socket: HttpSocket, options: Options): void {
    const own = this.getName(options);
    remove(this.sockets, own, socket);
    if (!socket.writable) remove(this.freeSockets, own, socket);
    const name = this.requests[own] ? own : Object.keys(this.requests).find((other) => !this.sockets[other]?.length);
    const request = name === undefined ? undefined : this.requests[name]?.[0];
    if (!request) return;
    const fail = (error: Error): void => (remove(this.requests, name as string, request), request.onSocket(null, error));
    try {
      this.createSocket(request, waiting.get(request) ?? options, (error, made) => (error ? fail(error) : made?.emit("free")));
    } catch (error) {
      fail(error as Error);
    }
  }

  keepSocketAlive(socket: HttpSocket): boolean {
    socket.setKeepAlive(true, this.keepAliveMsecs);
    socket.unref();
    const seconds = /^timeout=(\d+)/.exec(String((socket._httpMessage as ClientRequest | null)?.res?.headers["keep-alive"]))?.[1];
    const allowed = seconds === undefined ? Infinity : Number(seconds) * 1000 - this.agentKeepAliveTimeoutBuffer;
    const timeout = Math.min(this.options.timeout || 0, allowed > 0 ? allowed : Infinity);
    if (socket.timeout !== timeout) socket.setTimeout(timeout);
    return allowed > 0;
  }

  reuseSocket(socket: HttpSocket, request: ClientRequest): void {
    socket.off("error", discardIdle).off("data", discardIdle).ref();
    request.reusedSocket = true;
  }

  destroy(): void {
    for (const socket of [...Object.values(this.freeSockets), ...Object.values(this.sockets)].flat()) socket?.destroy();
  }
}

export class SecureAgent extends Agent {
  /** The host keeps the TLS sessions. */
  maxCachedSessions = this.options.maxCachedSessions ?? 100;

  constructor(options?: Options) {
    super({ ...options, defaultPort: options?.defaultPort ?? 443, protocol: options?.protocol ?? "https:" });
  }

  override getName(options: Options = {}): string {
    const parts = TLS_IDENTITY.map((name) => (name === "servername" && options.servername === options.host ? "" : name === "sigalgs" ? JSON.stringify(options[name]) : options[name]));
    for (const verifier of [options.checkServerIdentity, options.secureContext] as (object | undefined)[]) {
      if (verifier && !verifiers.has(verifier)) verifiers.set(verifier, ++lastVerifier);
      if (verifier) parts.push(verifiers.get(verifier));
    }
    return [super.getName(options), ...parts].join(":");
  }

  override createConnection(...args: unknown[]): HttpSocket | undefined {
    return open(this, true, args);
  }
}

/** `args` are those of `net.connect`. */
function open(agent: Agent | undefined, isSecure: boolean, args: unknown[]): HttpSocket | undefined {
  const [port, host] = args;
  const address = typeof port === "object" ? {} : { port, ...(typeof host === "string" && { host }) };
  const options = Object.assign(address, ...args.filter((one) => typeof one === "object")) as Options;
  const listener = args.find((one) => typeof one === "function") as OnSocket | undefined;
  const proxy = agent?._proxy?.();
  if (proxy?.appliesTo(options)) return isSecure ? void proxy.tunnel(options, listener as OnSocket) : proxy.connect(options);
  const socket = connect(options, isSecure);
  return listener && !isSecure ? socket.once("connect", listener as () => void) : socket;
}
