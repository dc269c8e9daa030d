// `node:http` and `node:https`, with a client on the host's outgoing requests.

import type { Agent, RequestOptions } from "node:http";
import { PassThrough } from "node:stream";
import upstream from "unenv/node/http";
import { agentsFor, BUFFERED_BYTES_MAX, send } from "#mode/outgoing.ts";
import type { Content } from "../runtime/messages.ts";
import { guarded } from "#mode/loop.ts";
import { type Done, IncomingMessage, OutgoingMessage, Socket, validateHeaderName, validateHeaderValue } from "./http-message.ts";
import { Server, ServerResponse } from "#mode/node/http-server.ts";

function toUrl(protocol: string, given: string | URL | undefined, options: RequestOptions): URL {
  const base = new URL(given ?? `${options.protocol ?? protocol}//localhost`);
  const name = options.hostname ?? options.host?.replace(/^([^:]*):\d+$/, "$1") ?? base.hostname;
  const host = name.includes(":") && !name.startsWith("[") ? `[${name}]` : name;
  const path = options.path ?? base.pathname + base.search;
  // Anything else could change the host.
  if (!/^(\/|\?|$)/.test(path)) throw new TypeError(`the path ${JSON.stringify(path)} does not begin with a slash`);
  return new URL(`${base.protocol}//${host}:${options.port ?? base.port}${path}`);
}

/** Sends its body when that is complete or large. */
class ClientRequest extends OutgoingMessage {
  readonly method: string;
  readonly socket = new Socket();
  readonly #url: URL;
  readonly #chunks: Uint8Array[] = [];
  readonly #abort = new AbortController();
  readonly #options: RequestOptions;
  #size = 0;
  #stream: PassThrough | undefined;
  #timer: NodeJS.Timeout | undefined;

  constructor(protocol: string, globalAgent: unknown, args: unknown[]) {
    super({ autoDestroy: false });
    const given = typeof args[0] === "string" || args[0] instanceof URL ? (args.shift() as string | URL) : undefined;
    const options = (args.find((argument) => typeof argument === "object") ?? {}) as RequestOptions;
    const callback = args.find((argument) => typeof argument === "function");
    this.#url = toUrl(protocol, given, options);
    this.#options = { ...options, agent: options.agent ?? (globalAgent as Agent) };
    this.method = (options.method ?? "GET").toUpperCase();
    for (const [name, value] of Object.entries(options.headers ?? {})) this.setHeader(name, value as string);
    const { username, password } = new URL(given ?? this.#url);
    const auth = options.auth ?? ((username || password) && decodeURIComponent(`${username}:${password}`));
    Object.assign(this, { protocol: this.#url.protocol, host: this.#url.hostname, path: this.#url.pathname + this.#url.search });
    if (auth && !this.hasHeader("authorization")) this.setHeader("authorization", `Basic ${Buffer.from(auth).toString("base64")}`);
    if (options.timeout) this.setTimeout(options.timeout);
    options.signal?.addEventListener("abort", () => this.destroy(options.signal?.reason as Error));
    if (callback) this.once("response", callback as () => void);
    process.nextTick(() => this.emit("socket", this.socket));
    // The head is sent with the body, so a client must not wait for the server's permission.
    if (this.hasHeader("expect")) process.nextTick(() => this.emit("continue"));
  }

  override _write(chunk: Uint8Array, _: string, done: Done): void {
    if (this.#stream) return void this.#stream.write(chunk, done);
    this.#chunks.push(chunk);
    this.#size += chunk.length;
    if (this.#size <= BUFFERED_BYTES_MAX) return done();
    const stream = (this.#stream = new PassThrough());
    const chunks = stream[Symbol.asyncIterator]();
    stream.write(Buffer.concat(this.#chunks.splice(0)), done);
    this.#send({ read: async () => (await chunks.next()).value as Uint8Array | undefined, cancel() {} });
  }

  override _final(done: Done): void {
    if (this.#stream) this.#stream.end();
    else this.#send(this.#chunks.length > 0 ? Buffer.concat(this.#chunks) : null);
    done();
  }

  #send(body: Content): void {
    send(this.method, this.#url, new Headers(this._headerList()), body, this.#abort.signal, this.#options).then(
      ({ status, headers, body: chunks }) => {
        clearTimeout(this.#timer);
        const response = Object.assign(new IncomingMessage(this.socket, headers, chunks), { req: this, statusCode: status, statusMessage: upstream.STATUS_CODES[status] });
        response.once("close", () => this.destroy());
        guarded(() => this.emit("response", response) || response.resume());
      },
      (error: Error) => this.destroy(error),
    );
  }

  override _destroy(error: Error | null, done: Done): void {
    clearTimeout(this.#timer);
    this.#abort.abort(error ?? undefined);
    done(error);
  }

  abort(): void {
    this.destroy();
  }

  flushHeaders(): void {}

  setNoDelay(): void {}

  setTimeout(milliseconds: number, callback?: () => void): this {
    if (callback) this.once("timeout", callback);
    clearTimeout(this.#timer);
    if (milliseconds > 0) this.#timer = setTimeout(() => this.emit("timeout"), milliseconds).unref();
    return this;
  }
}

export function withProtocol(protocol: string): object {
  // Programs find a server's protocol with `instanceof`.
  const OwnServer = protocol === "https:" ? class extends Server {} : Server;
  const module: Record<string, unknown> = {
    ...upstream,
    ...agentsFor(protocol),
    ClientRequest,
    IncomingMessage,
    OutgoingMessage,
    Server: OwnServer,
    ServerResponse,
    validateHeaderName,
    validateHeaderValue,
    createServer: (...args: unknown[]) => new OwnServer(...args),
    request: (...args: unknown[]) => new ClientRequest(protocol, module.globalAgent, args),
    get: (...args: unknown[]) => new ClientRequest(protocol, module.globalAgent, args).end(),
  };
  return module;
}
