// Parses HTTP/1 with http-parser-js. That package accepts damaged messages, so this adds the checks of RFC 9112, with Node.js's error codes.

import { HTTPParser } from "http-parser-js";

export interface Head {
  /** Of a request. */
  method: string;
  url: string;
  /** Of a response. */
  statusCode: number;
  statusMessage: string;
  versionMajor: number;
  versionMinor: number;
  /** Alternating names and values. */
  headers: string[];
  upgrade: boolean;
  shouldKeepAlive: boolean;
}

/** What follows a head. After `other-protocol`, `execute` returns. */
export type Sequel = "body" | "no-body" | "other-protocol";

export interface Receiver {
  onHead(head: Head): Sequel;
  onBody(bytes: Buffer): void;
  onEnd(trailers: string[]): void;
}

export interface Limits {
  maxHeaderSize?: number;
  insecureHTTPParser?: boolean;
}

export type ParseError = Error & { code: string; reason: string; bytesParsed?: number; rawPacket?: Buffer };

/** The members of the package's parser that are not in its types. */
declare class Base {
  constructor(type: string);
  type: string;
  state: string;
  chunk: Buffer;
  offset: number;
  line: string;
  info: Head;
  trailers: string[];
  connection: string;
  isChunked: boolean;
  isUserCall: boolean;
  body_bytes: number | null;
  _compatMode0_11: boolean;
  [callback: number]: (value: never) => unknown;
  execute(bytes: Buffer): number | Error;
  finish(): Error | undefined;
  shouldKeepAlive(): boolean;
}

export const HEADER_BYTES_MAX = 16_384;
const LINE_FEED = 10;
/** The package's numbers for each sequel. */
const SKIPS = { body: 0, "no-body": 1, "other-protocol": 2 };
const HEADER = /^([\w!#$%&'*+.^`|~-]+):[ \t]*([^]*[^ \t])?/;
const INVALID_TEXT = /[^\t\x20-\x7e\x80-\xff]/;
/** By the parser's state: the form of a line, and the code and reason if it has another. */
const LINES: Record<string, [RegExp, string, string] | undefined> = {
  REQUEST_LINE: [/^$|^[A-Z-]+ [!-~\x80-\xff]+ HTTP\/(0\.9|1\.[01]|2\.0)$/, "HPE_INVALID_CONSTANT", "Expected HTTP/"],
  RESPONSE_LINE: [/^$|^HTTP\/(0\.9|1\.[01]|2\.0) \d{3}( .*)?$/, "HPE_INVALID_STATUS", "Invalid response status"],
  BODY_CHUNKHEAD: [/^0*[\da-f]{1,13}(;[\t\x20-\x7e\x80-\xff]*)?$/i, "HPE_INVALID_CHUNK_SIZE", "Invalid character in chunk size"],
  BODY_CHUNKEMPTYLINE: [/^$/, "HPE_STRICT", "Expected LF after chunk data"],
};

// The package's own count includes the body of the previous message.
Object.assign(HTTPParser, { maxHeaderSize: Infinity });

export function parseError(code: string, reason: string): ParseError {
  return Object.assign(new Error(`Parse Error: ${reason}`), { code, reason });
}

export class Parser extends (HTTPParser as unknown as typeof Base) {
  readonly #receiver: Receiver;
  readonly #bytesMax: number;
  readonly #isLenient: boolean;
  /** Of the head, of the trailers, or of a chunk's framing. */
  #textBytes = 0;

  constructor(type: "REQUEST" | "RESPONSE", receiver: Receiver, { maxHeaderSize, insecureHTTPParser }: Limits = {}) {
    super(type);
    // This gives the method as text, and so accepts those that the package does not list.
    this._compatMode0_11 = true;
    this.#receiver = receiver;
    this.#bytesMax = maxHeaderSize || HEADER_BYTES_MAX;
    this.#isLenient = Boolean(insecureHTTPParser);
  }

  /** Whether a message has begun and is not complete. */
  get isBusy(): boolean {
    return this.line !== "" || !this.state.endsWith("_LINE");
  }

  /** Returns how many bytes belong to HTTP. The parser cannot continue after an error. */
  override execute(bytes: Buffer): number | ParseError {
    const result = super.execute(bytes);
    return typeof result === "number" ? result : Object.assign(result as ParseError, { bytesParsed: this.offset, rawPacket: bytes });
  }

  /** Call this at the end of the connection, which is also the end of a body without a length. */
  override finish(): ParseError | undefined {
    return super.finish() || this.line ? parseError("HPE_INVALID_EOF_STATE", "Invalid EOF state") : undefined;
  }

  consumeLine(): string | undefined {
    const { chunk, offset, state } = this;
    const found = chunk.indexOf(LINE_FEED, offset);
    const end = found < 0 ? chunk.length : found + 1;
    if ((this.#textBytes += end - offset) > this.#bytesMax) {
      throw state === "BODY_CHUNKHEAD" ? parseError("HPE_CHUNK_EXTENSIONS_OVERFLOW", "Chunk extensions overflow") : parseError("HPE_HEADER_OVERFLOW", "Header overflow");
    }
    const text = this.line + chunk.toString("latin1", offset, end);
    // Another protocol may never send a line feed.
    if (state === "RESPONSE_LINE" && !"HTTP/".startsWith(text.trimStart().slice(0, 5))) throw parseError("HPE_INVALID_CONSTANT", "Expected HTTP/, RTSP/ or ICE/");
    if (state === "REQUEST_LINE" && !/^\s*([A-Z-]+ |[A-Z-]*$)/.test(text)) throw parseError("HPE_INVALID_METHOD", "Invalid method encountered");
    this.offset = end;
    this.line = found < 0 ? text : "";
    if (found < 0) return undefined;

    const hasReturn = text.endsWith("\r\n");
    if (!hasReturn && !this.#isLenient) throw parseError("HPE_CR_EXPECTED", "Missing expected CR");
    const line = text.slice(0, hasReturn ? -2 : -1);
    const form = LINES[state];
    if (form && !form[0].test(this.#isLenient ? line.trimEnd() : line)) throw parseError(form[1], form[2]);
    if (state === "BODY_CHUNKHEAD") this.#textBytes = 0;
    return line;
  }

  parseHeader(line: string, headers: string[]): void {
    const match = HEADER.exec(line);
    if (match && (this.#isLenient || !INVALID_TEXT.test(line))) headers.push(match[1], match[2] ?? "");
    else if (!this.#isLenient) throw line.includes("\r") ? parseError("HPE_LF_EXPECTED", "Missing expected LF after header value") : parseError("HPE_INVALID_HEADER_TOKEN", match ? "Invalid header value char" : "Invalid header token");
    else if (/^[ \t]/.test(line) && headers.length > 0) headers[headers.length - 1] += line;
  }

  /** Decides where the body ends. */
  #frame({ headers, statusCode }: Head): void {
    let length: string | undefined;
    let coding: string | undefined;
    for (let i = 0; i < headers.length; i += 2) {
      const name = headers[i].toLowerCase();
      if (name === "transfer-encoding") coding = coding === undefined ? headers[i + 1] : `${coding},${headers[i + 1]}`;
      else if (name !== "content-length") continue;
      else if (length === undefined) length = headers[i + 1];
      else throw parseError("HPE_UNEXPECTED_CONTENT_LENGTH", "Duplicate Content-Length");
    }
    if (length !== undefined && !/^\d{1,15}$/.test(length)) throw parseError("HPE_INVALID_CONTENT_LENGTH", "Invalid character in Content-Length");
    if (coding === undefined) return;
    if (length !== undefined && !this.#isLenient) throw parseError("HPE_INVALID_TRANSFER_ENCODING", "Transfer-Encoding can't be present with Content-Length");
    const codings = coding.toLowerCase().split(/[ \t]*,[ \t]*/);
    const isRequest = this.type === "REQUEST";
    if (isRequest && codings.indexOf("chunked") !== codings.length - 1) throw parseError("HPE_INVALID_TRANSFER_ENCODING", "Request has invalid `Transfer-Encoding`");
    this.isChunked = codings.at(-1) === "chunked";
    if (statusCode >= 200) this.body_bytes = null;
  }

  [HTTPParser.kOnHeadersComplete](head: Head): number {
    // The package returns an exception only if it is not the receiver's.
    this.isUserCall = false;
    this.#frame(head);
    this.isUserCall = true;
    this.#textBytes = 0;
    const isEmpty = head.statusCode < 200 || head.statusCode === 204 || head.statusCode === 304;
    const upgrade = head.upgrade || head.method === "CONNECT";
    // Otherwise the package stops after an upgrade that the receiver has declined.
    head.upgrade = false;
    if (isEmpty) this.body_bytes = 0;
    const sequel = this.#receiver.onHead({ ...head, upgrade, shouldKeepAlive: this.shouldKeepAlive() });
    return SKIPS[isEmpty && sequel === "body" ? "no-body" : sequel];
  }

  [HTTPParser.kOnBody](bytes: Buffer): void {
    this.#receiver.onBody(bytes);
  }

  [HTTPParser.kOnMessageComplete](): void {
    this.#textBytes = 0;
    this.#receiver.onEnd(this.trailers);
  }
}
