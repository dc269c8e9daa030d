// Request and Response. Unlike the engine's, they can be cloned and keep the Host header, and they create headers and streams only on demand.

import { getMultipartBoundary, parseMultipart } from "@remix-run/multipart-parser";
import { engineTask } from "#mode/loop.ts";

export type HeaderList = [string, string][];

/** A body that arrives in parts. */
export interface Chunks {
  /** `undefined` at the end. */
  read(): Promise<Uint8Array | undefined>;
  cancel(reason?: unknown): void;
  /** In bytes, if known. */
  size?: number;
}

export type Content = string | Uint8Array | Chunks | null;

type LazyHeaders = Headers | HeaderList | (() => HeaderList);

const EngineResponse = globalThis.Response;
const encoder = new TextEncoder();
const decoder = new TextDecoder();

function fromStream(stream: ReadableStream<unknown>): Chunks {
  const reader = stream.getReader();
  return {
    async read() {
      const { done, value } = await reader.read();
      if (done || value instanceof Uint8Array) return value as Uint8Array | undefined;
      if (typeof value === "string") return encoder.encode(value);
      throw new TypeError("a body's stream must yield Uint8Array or string");
    },
    cancel: (reason) => void reader.cancel(reason).catch(() => {}),
  };
}

export function toStream(content: Exclude<Content, null>): ReadableStream<Uint8Array> {
  const chunks = isWhole(content) ? once(async () => toBytes(content)) : content;
  let isCancelled = false;
  return new ReadableStream<Uint8Array>(
    {
      async pull(controller) {
        const chunk = await chunks.read();
        if (isCancelled) return;
        if (chunk) controller.enqueue(chunk);
        else controller.close();
      },
      cancel(reason) {
        isCancelled = true;
        chunks.cancel(reason);
      },
    },
    { highWaterMark: 0 },
  );
}

export function once(load: () => Promise<ArrayBuffer | Uint8Array>, size?: number): Chunks {
  let isRead = false;
  return { size, read: async () => (isRead ? undefined : ((isRead = true), new Uint8Array(await load()))), cancel() {} };
}

export function isWhole(content: Content): content is string | Uint8Array {
  return typeof content === "string" || content instanceof Uint8Array;
}

export function toBytes(content: string | Uint8Array): Uint8Array {
  return typeof content === "string" ? encoder.encode(content) : content;
}

function toList(headers: Headers): HeaderList {
  const list: HeaderList = [];
  headers.forEach((value, name) => void list.push([name, value]));
  return list;
}

function copyHeaders(init: HeadersInit | undefined): LazyHeaders {
  if (!init) return [];
  if (Symbol.iterator in init) return new Headers(init);
  const list = Object.entries(init);
  for (let i = 0; i < list.length; i++) list[i][1] = String(list[i][1]);
  return list;
}

/** Takes the body out of a message, which then counts as used. */
export let takeContent: (message: Body) => Content;
/** A copy of the message's headers. */
export let headerList: (message: Body) => HeaderList;
/** Fills a message that the adapter has received. */
export let fill: (message: Body, headers: LazyHeaders, content: Content) => void;

class Body {
  #headers: LazyHeaders;
  #content: Content | ReadableStream<Uint8Array> = null;
  #isUsed = false;

  static {
    takeContent = (message) => {
      const content = message.#content;
      if (content === null) return null;
      if (typeof content === "string" && !message.#isUsed) return (message.#isUsed = true), content;
      if (message.bodyUsed) throw new TypeError("the body has already been read");
      message.#isUsed = true;
      return content instanceof ReadableStream ? fromStream(content) : content;
    };
    headerList = (message) => {
      const headers = message.#headers;
      return Array.isArray(headers) ? headers.slice() : typeof headers === "function" ? headers() : toList(headers);
    };
    fill = (message, headers, content) => {
      message.#headers = headers;
      message.#content = content;
    };
  }

  constructor(body: unknown, headers: HeadersInit | undefined, type?: string) {
    this.#headers = copyHeaders(headers);
    if (body === null || body === undefined) return;
    const implied = this.#setContent(body);
    if (!implied) return;
    const own = this.#headers;
    if (Array.isArray(own)) {
      for (let i = 0; i < own.length; i++) if (own[i][0].toLowerCase() === "content-type") return;
      own.push(["content-type", type ?? implied]);
    } else if (!this.headers.has("content-type")) this.headers.set("content-type", type ?? implied);
  }

  /** Returns the content type that the body implies. */
  #setContent(body: unknown): string | undefined {
    if (typeof body === "string") {
      this.#content = body;
      return "text/plain;charset=UTF-8";
    }
    if (body instanceof ReadableStream) this.#content = body;
    else if (body instanceof ArrayBuffer) this.#content = new Uint8Array(body.slice(0));
    else if (ArrayBuffer.isView(body)) this.#content = new Uint8Array(body.buffer, body.byteOffset, body.byteLength).slice();
    else if (body instanceof Blob) {
      this.#content = once(() => body.arrayBuffer(), body.size);
      return body.type;
    } else if (body instanceof FormData) {
      const encoded = new EngineResponse(body);
      this.#content = once(() => engineTask(encoded.arrayBuffer()), Number(encoded.headers.get("content-length")));
      return encoded.headers.get("content-type") ?? undefined;
    } else if (body instanceof URLSearchParams) {
      this.#content = body.toString();
      return "application/x-www-form-urlencoded;charset=UTF-8";
    } else if (Symbol.asyncIterator in Object(body)) {
      const iterator = (body as AsyncIterable<string | Uint8Array>)[Symbol.asyncIterator]();
      this.#content = { read: () => iterator.next().then(({ done, value }) => (done ? undefined : toBytes(value))), cancel: () => void iterator.return?.() };
    } else return this.#setContent(String(body));
    return undefined;
  }

  protected shareContent(copy: Body): void {
    if (this.bodyUsed) throw new TypeError("the body has already been read");
    const content = this.#content;
    if (content === null || isWhole(content as Content)) copy.#content = content;
    else [this.#content, copy.#content] = (this.body as ReadableStream<Uint8Array>).tee();
  }

  get headers(): Headers {
    return this.#headers instanceof Headers ? this.#headers : (this.#headers = new Headers(headerList(this)));
  }

  get body(): ReadableStream<Uint8Array> | null {
    const content = this.#content;
    return content === null || content instanceof ReadableStream ? content : (this.#content = toStream(content));
  }

  get bodyUsed(): boolean {
    return this.#isUsed || (this.#content instanceof ReadableStream && this.#content.locked);
  }

  async bytes(): Promise<Uint8Array<ArrayBuffer>> {
    const content = takeContent(this) ?? "";
    if (isWhole(content)) return toBytes(content).slice();
    const chunks: Uint8Array[] = [];
    let size = 0;
    for (let chunk = await content.read(); chunk; chunk = await content.read()) {
      chunks.push(chunk);
      size += chunk.length;
    }
    const bytes = new Uint8Array(size);
    chunks.reduce((offset, chunk) => (bytes.set(chunk, offset), offset + chunk.length), 0);
    return bytes;
  }

  async arrayBuffer(): Promise<ArrayBuffer> {
    return (await this.bytes()).buffer;
  }

  async text(): Promise<string> {
    return decoder.decode(await this.bytes());
  }

  async json(): Promise<unknown> {
    return JSON.parse(decoder.decode(await this.bytes()));
  }

  async blob(): Promise<Blob> {
    return new Blob([await this.bytes()], { type: this.headers.get("content-type") ?? "" });
  }

  async formData(): Promise<FormData> {
    const [type, form] = [this.headers.get("content-type") ?? "", new FormData()];
    if (/^application\/x-www-form-urlencoded\b/i.test(type)) {
      new URLSearchParams(await this.text()).forEach((value, name) => form.append(name, value));
      return form;
    }
    const boundary = /^multipart\/form-data\b/i.test(type) && getMultipartBoundary(type);
    if (!boundary) throw new TypeError(`a body of type ${JSON.stringify(type)} is not a form`);
    // The engine's parser corrupts files.
    for (const part of parseMultipart(await this.bytes(), { boundary, maxFileSize: Infinity })) {
      const { name = "", filename } = part;
      form.append(name, filename === undefined ? part.text : new File([part.arrayBuffer], filename, { type: part.mediaType ?? "text/plain" }));
    }
    return form;
  }
}

/** Passed as `init` for a URL that is already normalised. */
export const RECEIVED: RequestInit = {};

export class Request extends Body {
  url: string;
  method = "GET";
  redirect: RequestRedirect = "follow";
  #signal: AbortSignal | (() => AbortSignal) | null | undefined;

  constructor(input: Request | URL | string, init: RequestInit = {}) {
    const base = input instanceof Request ? input : undefined;
    const body = init.body;
    super(body, init.headers ?? base?.headers);
    if (init === RECEIVED) {
      this.url = input as string;
      return;
    }
    this.url = base?.url ?? new URL(input as string).href;
    this.method = (init.method ?? base?.method ?? "GET").toUpperCase();
    this.redirect = init.redirect ?? base?.redirect ?? "follow";
    this.#signal = init.signal ?? (base && base.#signal);
    if (body === undefined || body === null) {
      if (base) fill(this, this.headers, takeContent(base));
    } else if (this.method === "GET" || this.method === "HEAD") throw new TypeError(`a ${this.method} request cannot have a body`);
  }

  static received(method: string, url: string, signal: () => AbortSignal): Request {
    const request = new Request(url, RECEIVED);
    request.method = method;
    request.#signal = signal;
    return request;
  }

  get signal(): AbortSignal {
    return (this.#signal = typeof this.#signal === "function" ? this.#signal() : (this.#signal ?? new AbortController().signal));
  }

  // Packages test for this property before they pass the option.
  get credentials(): RequestCredentials {
    return "same-origin";
  }

  clone(): Request {
    const copy = new Request(this.url, { method: this.method, headers: this.headers, redirect: this.redirect, signal: this.signal });
    this.shareContent(copy);
    return copy;
  }

  get [Symbol.toStringTag](): string {
    return "Request";
  }
}

export class Response extends Body {
  status: number;
  statusText: string;
  url = "";
  redirected = false;
  type: ResponseType = "default";

  constructor(body?: BodyInit | null, init?: ResponseInit | null, type?: string) {
    super(body, init?.headers, type);
    this.status = Number(init?.status ?? 200);
    this.statusText = init?.statusText ?? "";
    if (!(this.status >= 200 && this.status <= 599)) throw new RangeError(`the status ${init?.status} is not between 200 and 599`);
  }

  static json(value: unknown, init?: ResponseInit): Response {
    const text = JSON.stringify(value) as string | undefined;
    if (text === undefined) throw new TypeError("the value cannot be written as JSON");
    return new Response(text, init, "application/json");
  }

  static redirect(url: string | URL, status = 302): Response {
    return new Response(null, { status, headers: { location: String(url) } });
  }

  static error(): Response {
    return Object.assign(new Response(), { status: 0, type: "error" });
  }

  get ok(): boolean {
    return this.status >= 200 && this.status < 300;
  }

  clone(): Response {
    const copy = Object.assign(new Response(null, this), { url: this.url, redirected: this.redirected, type: this.type });
    this.shareContent(copy);
    return copy;
  }

  get [Symbol.toStringTag](): string {
    return "Response";
  }
}
