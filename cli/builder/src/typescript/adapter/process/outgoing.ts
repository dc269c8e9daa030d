// How a process sends requests. `fetch` uses the host, or a socket if it has settings that the host would ignore.

import { currentContext } from "euston:engine";
import { traceHeaders as hostTraceHeaders } from "euston:process/server@0.1.0";
import { codedError } from "../node/http-message.ts";
import type { Agent, Options } from "../node/http/agent.ts";
import { codeOf } from "../node/http/host-connection.ts";
import type { Chunks, HeaderList } from "../runtime/messages.ts";
import { type Send, sendThroughHost } from "../runtime/send.ts";
import { actualPort } from "./exchange.ts";
import { parseHeaders } from "./headers.ts";
import { charge, whenCollected } from "./memory.ts";
import { sendOnSocket } from "./network/fetch-on-socket.ts";
import { needsSocket } from "./network/http-route.ts";

export { decoderOf } from "../node/zlib/web.ts";
export { connect } from "./network/http-route.ts";

/** A body of this size is received even if the program never reads it, which frees its connection. */
const READ_AHEAD_BYTES = 65_536;
/** For `charge`: what an unread body holds in the host. */
const UNREAD_BODY_BYTES = 1 << 19;

/** The headers that make a request a part of the current one's trace. */
export function traceHeaders(): HeaderList {
  const { request } = currentContext();
  return request ? parseHeaders(hostTraceHeaders(request.id)) : [];
}

/** Whether the options of `fetch` have something that the host would ignore. */
function usesSocket(url: URL, given: Options): boolean {
  if (given.dispatcher) throw codedError("ENOTSUP", "the option dispatcher of fetch is not supported; use https.request or NODE_EXTRA_CA_CERTS");
  const agent = (typeof given.agent === "object" && given.agent) as Agent | false | null;
  if (!/^https?:$/.test(url.protocol)) return false;
  const isPlain = !agent || [require("node:http"), require("node:https")].some((module: { Agent: typeof Agent }) => agent.createConnection === module.Agent.prototype.createConnection);
  return !isPlain || Boolean(given.createConnection) || needsSocket({ ...given, ...(agent && agent.options) }, url.protocol === "https:");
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
  const isOnSocket = usesSocket(url, options as Options);
  const actual = actualPort(url.hostname, port);
  const { own, forget } = follow(signal);
  try {
    const target = actual === port ? url : Object.assign(new URL(url), { port: String(actual) });
    const received = await (isOnSocket ? sendOnSocket(method, url, headers, content, own, options) : sendThroughHost(method, target, headers, content, own));
    return { ...received, body: managed(received.body, forget) };
  } catch (error) {
    forget();
    const code = codeOf(error);
    if (code) for (const one of [error, (error as Error).cause]) Object.assign(one as Error, { code });
    throw isOnSocket && !signal.aborted ? new TypeError("fetch failed", { cause: error }) : error;
  }
};
