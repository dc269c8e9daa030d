// The messages that `node:http` receives. Frameworks replace their prototypes and wrap their methods, so they keep Node.js's internal names.

import { EventEmitter } from "node:events";
import type { Socket as NetSocket } from "node:net";
import { Readable } from "node:stream";
import { logUncaught, nextTick } from "#mode/loop.ts";
import type { Chunks, HeaderList } from "../runtime/messages.ts";
import type { Head } from "./http/parser.ts";

export type Done = (error?: Error | null) => void;
type HeaderRecord = Record<string, string | string[] | undefined>;

export const NO_BODY: Chunks = { read: () => Promise.resolve(undefined), cancel() {} };
/** Node.js keeps only the first of each. */
const SINGLE_HEADER = /^(age|(proxy-)?authorization|content-(length|type)|etag|expires|from|host|if-(un)?modified-since|last-modified|location|max-forwards|referer|retry-after|server|user-agent)$/;
const HEADERS_MAX = 1000;

export function codedError(code: string, message: string): Error {
  return Object.assign(new Error(message), { code });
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

function distinct(raw: string[]): Record<string, string[]> {
  const lists = Object.create(null) as Record<string, string[]>;
  for (let i = 0; i < raw.length; i += 2) (lists[raw[i].toLowerCase()] ??= []).push(raw[i + 1]);
  return lists;
}

/** Its body comes from the host as `chunks`, or else from a parser that reads the socket. */
export class IncomingMessage extends Readable {
  httpVersion = "1.1";
  httpVersionMajor = 1;
  httpVersionMinor = 1;
  method: string | null = null;
  url = "";
  statusCode: number | null = null;
  statusMessage: string | null = null;
  headers: HeaderRecord = {};
  rawHeaders: string[] = [];
  trailers: HeaderRecord = {};
  rawTrailers: string[] = [];
  complete = false;
  aborted = false;
  socket: Socket | NetSocket;
  _chunks: Chunks | undefined;
  declare upgrade: boolean | undefined;
  declare joinDuplicateHeaders: boolean | undefined;
  declare _dumped: boolean | undefined;

  constructor(socket: Socket | NetSocket, headers?: HeaderList, chunks?: Chunks) {
    super(chunks ? undefined : { highWaterMark: (socket as NetSocket | undefined)?.readableHighWaterMark });
    this.socket = socket;
    this._chunks = chunks;
    for (let i = 0; headers && i < headers.length; i++) {
      this.rawHeaders.push(headers[i][0], headers[i][1]);
      this._addHeaderLine(headers[i][0], headers[i][1], this.headers);
    }
  }

  get connection(): Socket | NetSocket {
    return this.socket;
  }

  set connection(socket) {
    this.socket = socket;
  }

  get headersDistinct(): Record<string, string[]> {
    return distinct(this.rawHeaders);
  }

  get trailersDistinct(): Record<string, string[]> {
    return distinct(this.rawTrailers);
  }

  _addHeaderLine(given: string, value: string, target: HeaderRecord): void {
    const name = given.toLowerCase();
    const earlier = Object.hasOwn(target, name) ? target[name] : undefined;
    if (name === "set-cookie") target[name] = [...(earlier ?? []), value];
    else if (earlier === undefined) target[name] = value;
    else if (this.joinDuplicateHeaders || !SINGLE_HEADER.test(name)) target[name] = `${earlier}${name === "cookie" ? ";" : ","} ${value}`;
  }

  _begin(head: Head, { joinDuplicateHeaders, maxHeadersCount }: { joinDuplicateHeaders?: boolean; maxHeadersCount?: number | null }): this {
    const { headers, versionMajor, versionMinor, upgrade } = head;
    Object.assign(this, { joinDuplicateHeaders, upgrade, rawHeaders: headers, httpVersionMajor: versionMajor, httpVersionMinor: versionMinor, httpVersion: `${versionMajor}.${versionMinor}` });
    Object.assign(this, head.method ? { method: head.method, url: head.url } : { statusCode: head.statusCode, statusMessage: head.statusMessage });
    const count = Math.min(headers.length, 2 * (maxHeadersCount ?? HEADERS_MAX) || Infinity);
    for (let i = 0; i < count; i += 2) this._addHeaderLine(headers[i], headers[i + 1], this.headers);
    return this;
  }

  _receive(bytes: Buffer): void {
    if (!this._dumped && !this.push(bytes)) (this.socket as NetSocket).pause();
  }

  _end(trailers: string[]): void {
    this.complete = true;
    this.rawTrailers = trailers;
    for (let i = 0; i < trailers.length; i += 2) this._addHeaderLine(trailers[i], trailers[i + 1], this.trailers);
    this.push(null);
  }

  /** Discards the body. */
  _dump(): void {
    if (this._dumped) return;
    this._dumped = true;
    this.removeAllListeners("data").resume();
  }

  override _read(): void {
    // After the end, the socket may belong to another message.
    if (!this._chunks) return void (this.complete || (this.socket as NetSocket | undefined)?.resume?.());
    this._chunks.read().then(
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

  override _destroy(error: Error | null, done: Done): void {
    if (this._chunks) return done(error);
    if (!this.readableEnded || !this.complete) {
      this.aborted = true;
      this.emit("aborted");
    }
    const socket = this.socket as NetSocket | undefined;
    const report = (): void => nextTick(() => done(this.listenerCount("error") > 0 ? error : null));
    if (this.aborted && socket?.destroy && !socket.destroyed) socket.once("close", report).destroy(error ?? undefined);
    else report();
  }

  setTimeout(milliseconds: number, callback?: () => void): this {
    this.socket.setTimeout(milliseconds);
    return callback ? this.on("timeout", callback) : this;
  }
}
