// The messages of `node:http`. Frameworks replace their prototypes and wrap their methods, so they keep Node.js's internal names.

import { EventEmitter } from "node:events";
import { Readable, Writable } from "node:stream";
import { logUncaught } from "#mode/loop.ts";
import type { Chunks, HeaderList } from "../runtime/messages.ts";

export type HeaderValue = string | number | readonly string[];
export type Done = (error?: Error | null) => void;

export function codedError(code: string, message: string): Error {
  return Object.assign(new Error(message), { code });
}

export function validateHeaderName(name: string): void {
  if (!/^[\w!#$%&'*+.^`|~-]+$/.test(name)) throw codedError("ERR_INVALID_HTTP_TOKEN", `invalid header name ${JSON.stringify(name)}`);
}

export function validateHeaderValue(name: string, value: unknown): void {
  if (value === undefined || /[^\t\x20-\x7e\x80-\xff]/.test(String(value))) throw codedError("ERR_INVALID_CHAR", `invalid value of the header ${name}`);
}

/** Describes a connection, which the host keeps. */
export class Socket extends EventEmitter {
  readable = true;
  writable = true;
  destroyed = false;
  encrypted = false;
  remoteAddress: string | undefined;

  setTimeout(_milliseconds?: number): this {
    return this;
  }

  setNoDelay(): this {
    return this;
  }

  setKeepAlive(): this {
    return this;
  }

  destroy(): this {
    if (this.destroyed) return this;
    this.readable = this.writable = false;
    this.destroyed = true;
    this.emit("close");
    return this;
  }
}

export class IncomingMessage extends Readable {
  httpVersion = "1.1";
  httpVersionMajor = 1;
  httpVersionMinor = 1;
  method: string | undefined;
  url = "";
  statusCode: number | undefined;
  statusMessage: string | undefined;
  headers: Record<string, string | string[] | undefined> = {};
  rawHeaders: string[];
  trailers = {};
  complete = false;
  aborted = false;
  socket: Socket;
  connection: Socket;
  _chunks: Chunks | undefined;

  constructor(socket: Socket, headers: HeaderList = [], chunks?: Chunks) {
    super();
    this.socket = this.connection = socket;
    this._chunks = chunks;
    this.rawHeaders = [];
    for (let i = 0; i < headers.length; i++) {
      const name = headers[i][0];
      const value = headers[i][1];
      this.rawHeaders.push(name, value);
      const earlier = Object.hasOwn(this.headers, name) ? this.headers[name] : undefined;
      if (name === "set-cookie") this.headers[name] = [...(earlier ?? []), value];
      else this.headers[name] = earlier === undefined ? value : `${earlier}${name === "cookie" ? ";" : ","} ${value}`;
    }
  }

  override _read(): void {
    Promise.resolve(this._chunks?.read()).then(
      (chunk) => {
        this.complete = !chunk;
        this.push(chunk ?? null);
      },
      (error: Error) => {
        if (this.aborted) return;
        this.aborted = true;
        this.emit("aborted");
        this.destroy(this.listenerCount("error") > 0 ? error : undefined);
      },
    ).catch(logUncaught);
  }

  setTimeout(milliseconds: number, callback?: () => void): this {
    this.socket.setTimeout(milliseconds);
    return callback ? this.on("timeout", callback) : this;
  }
}

export class OutgoingMessage extends Writable {
  /** Set once the headers can no longer change. */
  _header: string | null = null;
  _values = new Map<string, HeaderValue>();

  get headersSent(): boolean {
    return this._header !== null;
  }

  setHeader(name: string, value: HeaderValue): this {
    if (this._header) throw codedError("ERR_HTTP_HEADERS_SENT", "Cannot set headers after they are sent to the client");
    validateHeaderName(name);
    validateHeaderValue(name, value);
    this._values.set(name.toLowerCase(), value);
    return this;
  }

  appendHeader(name: string, value: HeaderValue): this {
    const earlier = this.getHeader(name);
    return this.setHeader(name, earlier === undefined ? value : [earlier, value].flat().map(String));
  }

  getHeader(name: string): HeaderValue | undefined {
    return this._values.get(name.toLowerCase());
  }

  getHeaders(): Record<string, HeaderValue> {
    return Object.fromEntries(this._values);
  }

  getHeaderNames(): string[] {
    return [...this._values.keys()];
  }

  hasHeader(name: string): boolean {
    return this._values.has(name.toLowerCase());
  }

  removeHeader(name: string): void {
    this._values.delete(name.toLowerCase());
  }

  _headerList(): HeaderList {
    const list: HeaderList = [];
    this._values.forEach((value, name) => {
      for (const one of Array.isArray(value) ? value : [value]) list.push([name, String(one)]);
    });
    return list;
  }
}
