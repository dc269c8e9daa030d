// How a handler sends requests: always through the host.

import { Duplex } from "node:stream";
import type { Done } from "../node/http-message.ts";
import type { Options } from "../node/http/agent.ts";
import { type Endpoint, HostConnection, type Origin } from "../node/http/host-connection.ts";
import type { HttpSocket } from "../node/http/outgoing.ts";
import { notSupported } from "../node/missing.ts";
import type { HeaderList } from "../runtime/messages.ts";
import { type Send, sendThroughHost } from "../runtime/send.ts";
import { atEnd } from "./loop.ts";

const REMEDY = 'a handler has no sockets; set mode = "process" under [sandbox] in euston.toml';
/** Each restricts or authenticates a connection, which the host makes with its own settings. */
const SOCKET_OPTIONS = ["blockList", "dispatcher", "lookup", "socket", "socketPath"];
const TLS_OPTIONS = ["ca", "cert", "checkServerIdentity", "ciphers", "crl", "key", "pfx", "secureContext"];

function check(options: Options, isSecure: boolean): void {
  const unsupported = [...SOCKET_OPTIONS, ...(isSecure ? TLS_OPTIONS : [])].find((name) => options[name]) ?? (isSecure && options.minVersion === "TLSv1.3" && "minVersion");
  if (unsupported) throw notSupported(`the request's option ${unsupported}`, REMEDY);
}

export const send: Send = async (method, url, headers, content, signal, given) => {
  check({ ...given, ...(given as { agent?: { options?: object } }).agent?.options }, url.protocol === "https:");
  return sendThroughHost(method, url, headers, content, signal);
};

/** What `node:http` needs of a socket. It lasts no longer than the incoming request. */
class HostSocket extends Duplex implements Endpoint {
  readonly connecting = false;
  readonly encrypted: boolean;
  timeout: number | undefined;
  readonly #connection: HostConnection;
  readonly #forget = atEnd(() => this.destroy());
  #timer: NodeJS.Timeout | undefined;

  constructor(origin: Origin) {
    super({ allowHalfOpen: false });
    this.encrypted = origin.isSecure;
    this.#connection = new HostConnection(this, origin, { remedy: REMEDY });
  }

  _deliver(bytes: Uint8Array | undefined): boolean {
    this.#timer?.refresh();
    return this.push(bytes ?? null);
  }

  override _read(): void {
    this.#connection.resume();
  }

  override _writev(parts: { chunk: Buffer }[], done: Done): void {
    this.#timer?.refresh();
    this.#connection.write(parts.length === 1 ? parts[0].chunk : Buffer.concat(parts.map(({ chunk }) => chunk)), done);
  }

  override _destroy(error: Error | null, done: Done): void {
    this.setTimeout(0);
    this.#forget();
    this.#connection.close();
    done(error);
  }

  destroySoon(): void {
    this.end(() => this.destroy());
  }

  setTimeout(milliseconds: number, callback?: () => void): this {
    clearTimeout(this.#timer);
    this.timeout = milliseconds;
    this.#timer = milliseconds > 0 && !this.destroyed ? setTimeout(() => this.emit("timeout"), milliseconds).unref() : undefined;
    return !callback ? this : milliseconds > 0 ? this.once("timeout", callback) : this.off("timeout", callback);
  }
}
// The host has the connection, and a handler has no event loop to keep running.
for (const name of ["setKeepAlive", "setNoDelay", "ref", "unref"]) {
  Reflect.set(HostSocket.prototype, name, function (this: HostSocket) {
    return this;
  });
}

/** Opens a socket for `node:http`. */
export function connect(options: Options, isSecure: boolean): HttpSocket {
  const socket = new HostSocket({ isSecure, host: options.host || "localhost", port: Number(options.port) });
  try {
    check(options, isSecure);
  } catch (error) {
    socket.destroy(error as Error);
  }
  return socket.setTimeout(options.timeout ?? 0) as unknown as HttpSocket;
}

/** The host adds them itself. */
export function traceHeaders(): HeaderList {
  return [];
}

/** The constructor of a content coding's decoder, if the engine has one. */
export function decoderOf(coding: string): (() => DecompressionStream) | undefined {
  return coding === "gzip" || coding === "deflate" ? () => new DecompressionStream(coding) : undefined;
}
