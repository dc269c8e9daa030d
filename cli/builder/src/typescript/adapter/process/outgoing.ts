// How a process sends requests: through the host, or on a socket if it has settings that the host would ignore.

import { EventEmitter } from "node:events";
import type { Duplex } from "node:stream";
import { codedError } from "../node/http-message.ts";
import type { Chunks } from "../runtime/messages.ts";
import { type Send, sendThroughHost } from "../runtime/send.ts";
import { actualPort } from "./exchange.ts";
import { charge, whenCollected } from "./memory.ts";
import { sendOnSocket } from "./network/http-client.ts";
import { defaults, UNSUPPORTED_OPTIONS } from "./network/secure-context.ts";
import net from "./node/net.ts";
import tls from "./node/tls.ts";

type Options = Record<string, unknown>;
type Connect = (options: Options, done: (error: Error | null, socket: Duplex) => void) => Duplex | undefined;
type Agent = { options?: Options; createConnection?: Connect; addRequest?: unknown; createSocket?: unknown };

/** `http.request` streams a larger body. */
export const BUFFERED_BYTES_MAX = 1 << 20;
/** A body of this size is received even if the program never reads it, which frees its connection. */
const READ_AHEAD_BYTES = 65_536;
/** For `charge`: what an unread body holds in the host. */
const UNREAD_BODY_BYTES = 1 << 19;
const SOCKET_OPTIONS = ["createConnection", "lookup", "localAddress", "socketPath", "blockList"];
const TLS_OPTIONS = ["ca", "cert", "key", "checkServerIdentity", "secureContext", "secureProtocol", "servername", "minVersion", "maxVersion", ...UNSUPPORTED_OPTIONS];
const CODES: Record<string, string | undefined> = { "connection-refused": "ECONNREFUSED", "connection-terminated": "ECONNRESET", "connection-timeout": "ETIMEDOUT", "dns-error": "ENOTFOUND" };
const CONNECT: Record<string, Connect> = { "http:": (options) => net.connect(options), "https:": (options) => tls.connect(options) };

/** The host pools connections, so an agent only carries options. Older packages call its constructor as a function. */
export function agentsFor(protocol: string): object {
  function Agent(this: object | undefined, options?: Options): object {
    const agent = this instanceof Agent ? this : (Object.create(Agent.prototype as object) as object);
    return Object.assign(agent, { options: { ...options }, maxSockets: Infinity, sockets: {}, freeSockets: {}, requests: {} });
  }
  Object.assign(Object.setPrototypeOf(Agent.prototype, EventEmitter.prototype) as object, { protocol, createConnection: CONNECT[protocol], destroy() {} });
  return { Agent, globalAgent: Agent.call(undefined) };
}

/** Nothing if the host can send the request. */
function ownSocket(url: URL, port: number, given: Options): Promise<Duplex> | undefined {
  const agent = (given.agent || {}) as Agent;
  if (given.dispatcher) throw codedError("ENOTSUP", "the option dispatcher of fetch is not supported; use https.request or NODE_EXTRA_CA_CERTS");
  if (agent.addRequest || agent.createSocket) throw codedError("ENOTSUP", "an agent that replaces addRequest or createSocket, as those for proxies do, is not supported");
  const options = { ...given, ...agent.options };
  const { NODE_EXTRA_CA_CERTS, NODE_TLS_REJECT_UNAUTHORIZED } = process.env;
  const hasTlsDefaults = !NODE_EXTRA_CA_CERTS && NODE_TLS_REJECT_UNAUTHORIZED !== "0" && defaults.DEFAULT_MIN_VERSION !== "TLSv1.3";
  const hasTlsOptions = url.protocol === "https:" && (!hasTlsDefaults || options.rejectUnauthorized === false || TLS_OPTIONS.some((name) => options[name]));
  const isCustom = agent.createConnection && !Object.values(CONNECT).includes(agent.createConnection);
  if (!CONNECT[url.protocol] || !(hasTlsOptions || isCustom || SOCKET_OPTIONS.some((name) => options[name]))) return undefined;

  const connect = (options.createConnection ?? (isCustom ? agent.createConnection : CONNECT[url.protocol])) as Connect;
  return new Promise((resolve, reject) => {
    const accept = (socket: Duplex): void => resolve(socket.on("error", () => {}));
    const target = { host: url.hostname.replace(/^\[|\]$/g, ""), port, path: options.socketPath, signal: undefined, timeout: undefined };
    const socket = connect.call(agent, { ...options, ...target }, (error, later) => (error ? reject(error) : later && accept(later)));
    if (socket) accept(socket);
  });
}

/** The state of a response's body, which does not refer to the object that the program has. */
class Inflow {
  onEnd: (() => void)[] = [];
  readonly #source: Chunks;
  readonly #ahead: Promise<Uint8Array | undefined>[] = [];
  #isRead = false;

  constructor(source: Chunks) {
    this.#source = source;
  }

  async #next(): Promise<Uint8Array | undefined> {
    let chunk;
    try {
      return (chunk = await this.#source.read());
    } finally {
      if (!chunk) this.cancel();
    }
  }

  async readAhead(): Promise<void> {
    for (let size = 0; size <= READ_AHEAD_BYTES; ) {
      const next = this.#next();
      this.#ahead.push(next);
      const chunk = await next.catch(() => undefined);
      if (!chunk || this.#isRead) return;
      size += chunk.length;
    }
    charge(UNREAD_BODY_BYTES);
  }

  read(): Promise<Uint8Array | undefined> {
    this.#isRead = true;
    return this.#ahead.shift() ?? this.#next();
  }

  cancel(reason?: unknown): void {
    this.#source.cancel(reason);
    for (const callback of this.onEnd.splice(0)) callback();
  }
}

/** Releases the body when it ends, or when the program drops it. */
function managed(source: Chunks, onEnd: () => void): Chunks {
  const inflow = new Inflow(source);
  const body = { read: inflow.read.bind(inflow), cancel: inflow.cancel.bind(inflow) };
  inflow.onEnd.push(onEnd, whenCollected(body, body.cancel));
  void inflow.readAhead();
  return body;
}

/** A signal that lasts as long as the process must not collect listeners. Closures of `send` would keep its result from the collector. */
function follow(signal: AbortSignal): { own: AbortSignal; forget: () => void } {
  const controller = new AbortController();
  const abort = (): void => controller.abort(signal.reason);
  signal.addEventListener("abort", abort);
  return { own: controller.signal, forget: () => signal.removeEventListener("abort", abort) };
}

export const send: Send = async (method, url, headers, content, signal, options) => {
  signal.throwIfAborted();
  const port = Number(url.port) || (url.protocol === "https:" ? 443 : 80);
  const socket = ownSocket(url, port, options as Options);
  const actual = actualPort(url.hostname, port);
  const { own, forget } = follow(signal);
  try {
    const target = actual === port ? url : Object.assign(new URL(url), { port: String(actual) });
    const received = await (socket ? sendOnSocket(await socket, method, url, headers, content, own) : sendThroughHost(method, target, headers, content, own));
    return { ...received, body: managed(received.body, forget) };
  } catch (error) {
    forget();
    const cause = (error as Error | undefined)?.cause as Error | undefined;
    const code = CODES[cause?.message?.toLowerCase() ?? ""];
    if (code) for (const one of [error, cause]) Object.assign(one as Error, { code });
    // Only `http.request` has an agent.
    throw socket && !signal.aborted && !("agent" in options) ? new TypeError("fetch failed", { cause: error }) : error;
  }
};
