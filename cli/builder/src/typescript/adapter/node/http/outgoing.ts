// OutgoingMessage, which writes HTTP/1.1 to a socket. As in Node.js, it has the interface of a Writable without the cost of one.

import { invalidArgType } from "#std/errors/core.js";
import type { Socket } from "node:net";
import { Stream } from "node:stream";
import { nextTick } from "#mode/loop.ts";
import { toBytes } from "../../runtime/messages.ts";
import type { Done } from "../http-message.ts";
import { coded } from "./errors.ts";
import { addHeaderMethods, type HeaderValue, validateHeaderName, validateHeaderValue, validateText } from "./headers.ts";

/** Any duplex stream can be one, so the methods of `net.Socket` may be missing. */
export type HttpSocket = Socket & { _httpMessage?: OutgoingMessage | null; _hadError?: boolean };

const EMPTY = new Uint8Array();

function bytesOf(chunk: unknown, encoding: unknown): Uint8Array {
  if (chunk instanceof Uint8Array) return chunk;
  if (typeof chunk === "string") return typeof encoding === "string" && encoding !== "utf8" ? Buffer.from(chunk, encoding as BufferEncoding) : toBytes(chunk);
  throw chunk === null ? coded(TypeError, "ERR_STREAM_NULL_VALUES", "May not write null values to stream") : invalidArgType("chunk", ["string", "Buffer", "Uint8Array"], chunk);
}

/** The defaults are on the prototype, so that a server's response is cheap to create. */
const DEFAULTS = {
  socket: null as HttpSocket | null,
  writable: true,
  writableObjectMode: false,
  writableCorked: 0,
  finished: false,
  destroyed: false,
  closed: false,
  errored: null as Error | null | undefined,
  chunkedEncoding: false,
  useChunkedEncodingByDefault: true,
  shouldKeepAlive: true,
  sendDate: false,
  strictContentLength: false,
  /** The bytes in `outputData`. */
  outputSize: 0,
  _highWaterMark: 65_536,
  _needsDrain: false,
  _headerSent: false,
  _hasBody: true,
  /** A body that the message cannot have is an error. */
  _refusesBody: false,
  /** The connection ends after this message. */
  _last: false,
  /** Known if `end` has the whole body. */
  _contentLength: null as number | null,
  _bodyBytes: 0,
  _trailer: "",
  /** The names of the headers whose values share one line. */
  _uniqueHeaders: undefined as string[] | undefined,
};

const Base = addHeaderMethods<Stream & typeof DEFAULTS, []>(Stream as never);
Object.assign(Base.prototype as object, DEFAULTS);

export class OutgoingMessage extends Base {
  /** What waits for a socket. Agents for proxies edit the first entry, which is the head. */
  outputData: { data: string | Uint8Array; encoding?: "latin1"; callback?: Done }[] = [];
  override _values = new Map<string, [string, HeaderValue]>();

  constructor(options?: { highWaterMark?: number }) {
    super();
    if (options?.highWaterMark !== undefined) this._highWaterMark = options.highWaterMark;
  }

  get connection(): HttpSocket | null {
    return this.socket;
  }

  set connection(socket) {
    this.socket = socket;
  }

  get writableEnded(): boolean {
    return this.finished;
  }

  get writableFinished(): boolean {
    return this.finished && this.writableLength === 0;
  }

  get writableLength(): number {
    return this.outputSize + (this.socket?.writableLength ?? 0);
  }

  get writableHighWaterMark(): number {
    return this.socket?.writableHighWaterMark ?? this._highWaterMark;
  }

  get writableNeedDrain(): boolean {
    return this._needsDrain && !this.destroyed && !this.finished;
  }

  /** Sets `_header`. */
  _implicitHeader(): void {
    throw coded(Error, "ERR_METHOD_NOT_IMPLEMENTED", "The _implicitHeader() method is not implemented");
  }

  /** The lines that ask to keep the connection, or nothing if this message cannot. */
  _keepAliveLines(): string | undefined {
    return "Connection: keep-alive\r\n";
  }

  _linesOf(name: string, value: HeaderValue): string {
    if (!Array.isArray(value)) return `${name}: ${value}\r\n`;
    // An array can change after `setHeader` has checked it.
    validateHeaderValue(name, value);
    const key = name.toLowerCase();
    const isJoined = (key === "cookie" && value.length > 1) || this._uniqueHeaders?.some((one) => one.toLowerCase() === key);
    return (isJoined ? [value.join("; ")] : value).map((one) => `${name}: ${one}\r\n`).join("");
  }

  /** Fixes the headers, and adds those for the connection and the body's framing. */
  _storeHeader(firstLine: string): void {
    const given = (key: string): HeaderValue | undefined => this._values.get(key)?.[1];
    const mayAdd = (key: string): boolean => !this._values.has(key) && !this._removed?.has(key);
    let text = firstLine;
    this._values.forEach((entry) => void (text += this._linesOf(entry[0], entry[1])));
    if (this.sendDate && mayAdd("date")) text += `Date: ${new Date().toUTCString()}\r\n`;

    const [connection, coding, length] = [given("connection"), given("transfer-encoding"), given("content-length")];
    if (connection !== undefined && /\bclose\b/i.test(String(connection))) this._last = true;
    else if (connection !== undefined) this.shouldKeepAlive = true;
    else if (!mayAdd("connection")) this._last = !this.shouldKeepAlive;
    else {
      const lines = this.shouldKeepAlive ? this._keepAliveLines() : undefined;
      this._last ||= !lines;
      text += lines ?? "Connection: close\r\n";
    }

    if (length !== undefined) this._contentLength = Number(length);
    if (coding !== undefined) this.chunkedEncoding = this._hasBody && /\bchunked\b/i.test(String(coding));
    else if (length === undefined && this._hasBody) {
      const isSized = this._contentLength !== null && mayAdd("content-length") && !this._values.has("trailer");
      this.chunkedEncoding = this.useChunkedEncodingByDefault && !isSized && mayAdd("transfer-encoding");
      if (this.chunkedEncoding) text += "Transfer-Encoding: chunked\r\n";
      else if (this.useChunkedEncodingByDefault && isSized) text += `Content-Length: ${this._contentLength}\r\n`;
      else this._last = true;
    }
    if (this._values.has("trailer") && !this.chunkedEncoding) throw coded(Error, "ERR_HTTP_TRAILER_INVALID", "Trailers are invalid with this transfer encoding");
    this._header = `${text}\r\n`;
    if (this._values.has("expect")) this._put(EMPTY, false);
  }

  addTrailers(trailers: Record<string, HeaderValue> | [string, HeaderValue][]): void {
    this._trailer = "";
    for (const [name, value] of Array.isArray(trailers) ? trailers : Object.entries(trailers)) {
      validateHeaderName(name, "Trailer name");
      validateText(value, "trailer content", name);
      this._trailer += this._linesOf(name, value);
    }
  }

  flushHeaders(): void {
    if (!this._header) this._implicitHeader();
    if (!this._headerSent) this._put(EMPTY, false);
  }

  write(chunk: unknown, encoding?: unknown, callback?: unknown): boolean {
    const done = (typeof encoding === "function" ? encoding : typeof callback === "function" ? callback : undefined) as Done | undefined;
    const bytes = bytesOf(chunk, encoding);
    if (this.finished || this.destroyed) return this._refuse(done), false;
    if (!this._header) this._implicitHeader();
    if (this.strictContentLength || this._refusesBody) this._check(bytes, false);
    // The head of a response without a body waits for `end`.
    if (!this._hasBody) return done && nextTick(done), true;
    const hasRoom = this._put(bytes, false, done);
    if (!hasRoom) this._needsDrain = true;
    return hasRoom;
  }

  end(chunk?: unknown, encoding?: unknown, callback?: unknown): this {
    const done = (typeof chunk === "function" ? chunk : typeof encoding === "function" ? encoding : typeof callback === "function" ? callback : undefined) as Done | undefined;
    const hasChunk = Boolean(chunk) && chunk !== done;
    if (this.finished) {
      if (hasChunk) this._refuse(done);
      else if (this.writableFinished) done?.(coded(Error, "ERR_STREAM_ALREADY_FINISHED", "Cannot call end after a stream was finished"));
      else if (done) this.once("finish", done);
      return this;
    }
    const bytes = hasChunk ? bytesOf(chunk, encoding) : EMPTY;
    if (!this._header) {
      this._contentLength = bytes.length;
      this._implicitHeader();
    }
    if (this.strictContentLength || this._refusesBody) this._check(bytes, true);
    if (done) this.once("finish", done);
    this._put(this._hasBody ? bytes : EMPTY, true, (error) => error || this._onFinished());
    while (this.writableCorked > 0) this.uncork();
    this.finished = true;
    if (this.outputData.length === 0 && this.socket?._httpMessage === this) this._finish();
    return this;
  }

  _refuse(done: Done | undefined): void {
    const error = this.finished ? coded(Error, "ERR_STREAM_WRITE_AFTER_END", "write after end") : coded(Error, "ERR_STREAM_DESTROYED", "Cannot call write after a stream was destroyed");
    const isReported = !this.destroyed;
    nextTick(() => (done?.(error), isReported && !this.destroyed && this.emit("error", error)));
  }

  _check(bytes: Uint8Array, isLast: boolean): void {
    if (this._refusesBody && !this._hasBody && bytes.length > 0) throw coded(Error, "ERR_HTTP_BODY_NOT_ALLOWED", "Adding content for this request method or response status is not allowed.");
    const [total, length] = [this._bodyBytes + bytes.length, this._contentLength];
    if (this.strictContentLength && length !== null && this._hasBody && !this.chunkedEncoding && (isLast ? total !== length : total > length)) {
      throw coded(Error, "ERR_HTTP_CONTENT_LENGTH_MISMATCH", `Response body's content-length of ${total} byte(s) does not match the content-length of ${length} byte(s) set in header`);
    }
    this._bodyBytes = total;
  }

  /** Sends a part of the body, after the head. Returns whether there is room for more. */
  _put(bytes: Uint8Array, isLast: boolean, done?: Done): boolean {
    const isFramed = this.chunkedEncoding && bytes.length > 0;
    const before = `${this._headerSent ? "" : this._header}${isFramed ? `${bytes.length.toString(16)}\r\n` : ""}`;
    const after = `${isFramed ? "\r\n" : ""}${isLast && this.chunkedEncoding ? `0\r\n${this._trailer}\r\n` : ""}`;
    const parts = [before, bytes, after].filter((part) => part.length > 0);
    this._headerSent = true;
    if (parts.length === 0 && this.writableLength === 0) return done && nextTick(done), true;
    const { socket } = this;
    socket?.cork();
    while (parts.length > 1) this._writeRaw(parts.shift() as string | Uint8Array);
    const hasRoom = this._writeRaw(parts[0] ?? EMPTY, done);
    socket?.uncork();
    return hasRoom;
  }

  _writeRaw(data: string | Uint8Array, callback?: Done): boolean {
    const { socket } = this;
    if (socket?.destroyed) return false;
    if (socket?._httpMessage === this && socket.writable) return this._writeQueued(socket), socket.write(data, "latin1", callback);
    this.outputData.push({ data, encoding: "latin1", callback });
    return (this.outputSize += data.length) < this._highWaterMark;
  }

  _writeQueued(socket: HttpSocket): void {
    if (this.outputData.length === 0) return;
    socket.cork();
    for (const { data, encoding, callback } of this.outputData.splice(0)) socket.write(data, encoding, callback);
    this.outputSize = 0;
    socket.uncork();
  }

  /** Continues once the message has its socket. */
  _flush(): void {
    const { socket } = this;
    if (!socket?.writable) return;
    for (let count = 0; count < this.writableCorked; count++) socket.cork();
    this._writeQueued(socket);
    if (this.finished) this._finish();
    // A socket that has accepted everything reports no `drain`.
    else if (!socket.writableNeedDrain) this._onDrain();
  }

  _onDrain(): void {
    if (!this.writableNeedDrain) return;
    this._needsDrain = false;
    this.emit("drain");
  }

  /** The socket has the whole message. */
  _finish(): void {
    this.emit("prefinish");
  }

  /** The socket has sent the whole message. */
  _onFinished(): void {
    if (!this.socket?._hadError) this.emit("finish");
  }

  _emitClose(): void {
    if (this.closed) return;
    this.destroyed = this.closed = true;
    this.emit("close");
  }

  _withSocket(action: (socket: HttpSocket) => void): void {
    if (this.socket) action(this.socket);
    else this.once("socket", action);
  }

  cork(): void {
    this.writableCorked++;
    this.socket?.cork?.();
  }

  uncork(): void {
    if (this.writableCorked === 0) return;
    this.writableCorked--;
    this.socket?.uncork?.();
  }

  setTimeout(milliseconds: number, callback?: () => void): this {
    if (callback) this.on("timeout", callback);
    this._withSocket((socket) => socket.setTimeout(milliseconds));
    return this;
  }

  destroy(error?: Error): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    this.errored = error;
    if (this.socket) this.socket.destroy(error);
    else nextTick(() => this._emitClose());
    return this;
  }

  override pipe(): never {
    return void this.emit("error", coded(Error, "ERR_STREAM_CANNOT_PIPE", "Cannot pipe, not readable")) as never;
  }

  [Symbol.for("nodejs.rejection")](error: Error): void {
    this.destroy(error);
  }
}
