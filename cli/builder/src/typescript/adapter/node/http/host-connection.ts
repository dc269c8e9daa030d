// Stands in for a connection to an HTTP server: it reads the requests that a socket writes, and sends each through wasi:http.

import { STATUS_CODES } from "unenv/node/http";
import { guarded } from "#mode/loop.ts";
import type { Chunks, HeaderList } from "../../runtime/messages.ts";
import { type Received, sendToHost } from "../../runtime/send.ts";
import type { Done } from "../http-message.ts";
import { notSupported } from "../missing.ts";
import { coded, connectionReset } from "./errors.ts";
import { toPairs } from "./headers.ts";
import { type Head, Parser, type Receiver, type Sequel } from "./parser.ts";

export interface Origin {
  isSecure: boolean;
  host: string;
  /** The one to connect to. */
  port: number;
}

/** The socket's side. */
export interface Endpoint {
  _httpMessage?: { res?: unknown; shouldKeepAlive: boolean } | null;
  /** Nothing ends the stream. Returns whether the reader wants more. */
  _deliver(bytes: Uint8Array | undefined): boolean;
  destroy(error?: Error): unknown;
}

export interface Policy {
  /** Completes the message about a request that needs a real connection. */
  remedy: string;
  /** Takes over such a request, with the arguments of its first `write`. */
  divert?(bytes: Uint8Array, done: Done): void;
  /** Reported in place of the host's error, until a request has succeeded. */
  failure?: Error;
  onResponse?(): void;
}

/** By the host's name for an error. */
const CODES: Record<string, string | undefined> = {
  "connection-refused": "ECONNREFUSED",
  "connection-terminated": "ECONNRESET",
  "connection-timeout": "ETIMEDOUT",
  "connection-read-timeout": "ETIMEDOUT",
  "connection-limit-reached": "EMFILE",
  "dns-error": "ENOTFOUND",
  "http-request-denied": "EACCES",
  "tls-certificate-error": "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
};
const HEAD_BYTES_MAX = 1 << 20;
/** As long as a server of Node.js keeps an idle connection. */
const IDLE_MILLISECONDS = 6000;
let hasWarnedOfHost = false;

/** The `code` of Node.js for an error of `sendToHost`. */
export function codeOf(error: unknown): string | undefined {
  return CODES[((error as Error | undefined)?.cause as Error | undefined)?.message?.toLowerCase() ?? ""];
}

/** The body of a request while it is written. */
class Upload implements Chunks {
  readonly parts: Uint8Array[] = [];
  isComplete = false;
  #isCancelled = false;
  #resumeReader: (() => void) | undefined;
  #resumeWriter: Done | undefined;

  /** Calls `done` when the host has taken the parts. */
  offer(done: Done): void {
    this.#resumeWriter = done;
    if (this.#isCancelled || this.parts.length === 0) this.#release();
    this.#resumeReader?.();
  }

  #release(): void {
    const done = this.#resumeWriter;
    this.parts.length = 0;
    this.#resumeWriter = undefined;
    if (done) guarded(done);
  }

  async read(): Promise<Uint8Array | undefined> {
    while (this.parts.length === 0) {
      this.#release();
      if (this.#isCancelled) throw connectionReset("aborted");
      if (this.parts.length > 0) break;
      if (this.isComplete) return undefined;
      await new Promise<void>((resume) => (this.#resumeReader = resume));
    }
    return this.parts.shift();
  }

  cancel(): void {
    this.#isCancelled = true;
    this.#release();
    this.#resumeReader?.();
  }
}

export class HostConnection implements Receiver {
  readonly #socket: Endpoint;
  readonly #origin: Origin;
  readonly #policy: Policy;
  readonly #parser = new Parser("REQUEST", this, { maxHeaderSize: HEAD_BYTES_MAX, insecureHTTPParser: true });
  /** Of a request that is not sent yet. */
  #head: Head | undefined;
  #upload = new Upload();
  /** The requests without a complete response. */
  #count = 0;
  #cancel: ((reason: Error) => void) | undefined;
  #resume: (() => void) | undefined;
  #idle: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(socket: Endpoint, origin: Origin, policy: Policy) {
    this.#socket = socket;
    this.#origin = origin;
    this.#policy = policy;
  }

  /** A request's head must be at the start of one call. */
  write(bytes: Uint8Array, done: Done): void {
    const result = this.#parser.execute(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length));
    const head = this.#head;
    this.#head = undefined;
    if (head) {
      const headers = toPairs<string>(head.headers).map(([name, value]): [string, string] => [name.toLowerCase(), value]);
      const obstacle = head.method === "CONNECT" ? "a CONNECT request" : head.upgrade ? "an upgrade" : /^[/?]/.test(head.url) ? undefined : "a request to a proxy";
      const isRenamed = headers.some(([name, value]) => name === "host" && !this.#isOwnName(value));
      if ((obstacle || isRenamed) && this.#policy.divert) return this.#policy.divert(bytes, done);
      if (obstacle) return done(notSupported(obstacle, this.#policy.remedy));
      if (isRenamed && !hasWarnedOfHost) console.warn(`warning: a request to ${this.#origin.host} has that name as its Host, instead of the program's: ${this.#policy.remedy}`);
      hasWarnedOfHost ||= isRenamed;
      if (typeof result === "number") void this.#exchange(head, headers).then(() => this.#awaitNext(), (error: Error) => this.#isClosed || this.#socket.destroy(error));
    }
    if (typeof result !== "number") done(result);
    else if (head && this.#upload.isComplete) done();
    else this.#upload.offer(done);
  }

  #isOwnName(value: string): boolean {
    return value.toLowerCase().replace(/:\d+$/, "").replace(/^\[|\]$/g, "") === this.#origin.host.toLowerCase();
  }

  onHead(head: Head): Sequel {
    clearTimeout(this.#idle);
    this.#head = head;
    this.#count++;
    this.#upload = new Upload();
    return head.upgrade ? "other-protocol" : "body";
  }

  onBody(bytes: Buffer): void {
    this.#upload.parts.push(bytes);
  }

  onEnd(): void {
    this.#upload.isComplete = true;
  }

  async #send({ method, url }: Head, given: HeaderList): Promise<Received> {
    const { isSecure, host, port } = this.#origin;
    const upload = this.#upload;
    const authority = `${host.includes(":") ? `[${host}]` : host}${port === (isSecure ? 443 : 80) ? "" : `:${port}`}`;
    // The host refuses these characters.
    const path = `${url.startsWith("?") ? "/" : ""}${url.replace(/["<>`\x7f-\xff]/g, encodeURIComponent)}`;
    const headers = given.filter(([name]) => name !== "expect");
    const size = upload.parts.reduce((sum, part) => sum + part.length, 0);
    if (upload.isComplete && size > 0 && !headers.some(([name]) => name === "content-length")) headers.push(["content-length", String(size)]);
    // The host does not report the server's permission.
    if (headers.length < given.length && !upload.isComplete) queueMicrotask(() => this.#isClosed || this.#deliver("HTTP/1.1 100 Continue\r\n\r\n"));
    try {
      const body = upload.isComplete && size === 0 ? null : upload;
      return await sendToHost({ method, isSecure, authority, path, headers }, body, (cancel) => (this.#cancel = cancel));
    } catch (error) {
      throw this.#policy.failure ?? this.#describe(error as Error);
    }
  }

  /** Gives the host's error Node.js's form. */
  #describe(error: Error): Error {
    const { host, port } = this.#origin;
    const [code, reason] = [codeOf(error), (error.cause as Error | undefined)?.message];
    if (code === "ENOTFOUND") return Object.assign(coded(Error, code, `getaddrinfo ${code} ${host}`), { syscall: "getaddrinfo", hostname: host });
    if (code && code !== "ECONNRESET") return Object.assign(coded(Error, code, `connect ${code} ${host}:${port}`), { syscall: "connect", address: host, port });
    return reason ? Object.assign(connectionReset(`socket hang up: ${reason}`), { cause: error.cause }) : error;
  }

  #deliver(...parts: (string | Uint8Array)[]): boolean {
    const buffers = parts.map((part) => (typeof part === "string" ? Buffer.from(part, "latin1") : part));
    let wantsMore = true;
    guarded(() => (wantsMore = this.#socket._deliver(buffers.length === 1 ? buffers[0] : Buffer.concat(buffers))));
    return wantsMore;
  }

  async #exchange(head: Head, requestHeaders: HeaderList): Promise<void> {
    const { status, headers, body } = await this.#send(head, requestHeaders);
    if (this.#isClosed) return body.cancel();
    this.#cancel = (reason) => body.cancel(reason);
    this.#policy.failure = undefined;
    this.#policy.onResponse?.();
    const length = headers.find(([name]) => name === "content-length")?.[1];
    let rest = head.method === "HEAD" || status === 204 || status === 304 ? 0 : Number(length ?? Infinity);
    const isChunked = rest === Infinity;
    const lines = headers.map(([name, value]) => `${name}: ${value}\r\n`).join("") + (isChunked ? "transfer-encoding: chunked\r\n" : "");
    if (rest === 0) body.cancel();
    let wantsMore = this.#deliver(`HTTP/1.1 ${status} ${(STATUS_CODES as Record<number, string>)[status] ?? ""}\r\n${lines}\r\n`);
    while (rest > 0 && !this.#isClosed) {
      if (!wantsMore) await new Promise<void>((resume) => (this.#resume = resume));
      const chunk = await body.read().catch(() => null);
      if (this.#isClosed) return;
      if (chunk === undefined && isChunked) return void this.#deliver("0\r\n\r\n");
      // The reader reports an interrupted body.
      if (!chunk) return void this.#socket._deliver(undefined);
      // The host keeps its connection only if the body is read to its end.
      if ((rest -= chunk.length) <= 0) await body.read().catch(() => null);
      wantsMore = this.#isClosed || (isChunked ? this.#deliver(`${chunk.length.toString(16)}\r\n`, chunk, "\r\n") : this.#deliver(chunk));
    }
  }

  /** An agent would otherwise keep the socket of a response that the program never reads. */
  #awaitNext(): void {
    if (--this.#count > 0 || this.#isClosed) return;
    const isUnused = (): boolean => this.#upload.isComplete && (!this.#socket._httpMessage || Boolean(this.#socket._httpMessage.res));
    this.#idle = setTimeout(() => isUnused() && this.#socket._deliver(undefined), IDLE_MILLISECONDS).unref();
  }

  /** The socket's reader wants more. */
  resume(): void {
    this.#resume?.();
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#idle);
    this.#cancel?.(connectionReset("aborted"));
    this.#upload.cancel();
    this.resume();
  }
}
