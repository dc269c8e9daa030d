// Reads an HTTP/1.1 response (RFC 9112) from a connection that serves one request.

import type { Chunks, HeaderList } from "../../runtime/messages.ts";
import type { Received } from "../../runtime/send.ts";

/** For all heads together, and for the framing of one chunk. */
const TEXT_BYTES_MAX = 65_536;
const LINE_FEED = 10;

function invalid(what: string): Error {
  return Object.assign(new Error(`the HTTP response has ${what}`), { code: "EPROTO" });
}

class Input {
  textBytes = 0;
  readonly #source: Chunks;
  #rest: Uint8Array = new Uint8Array();

  constructor(source: Chunks) {
    this.#source = source;
  }

  /** With an infinite limit, nothing at the end of the connection. */
  async take(limit: number, delimiter?: number): Promise<Uint8Array | undefined> {
    while (this.#rest.length === 0) {
      const next = await this.#source.read();
      if (!next && limit === Infinity) return undefined;
      if (!next) throw Object.assign(new Error("socket hang up"), { code: "ECONNRESET" });
      this.#rest = next;
    }
    const part = this.#rest.subarray(0, Math.min(limit, (delimiter && this.#rest.indexOf(delimiter) + 1) || this.#rest.length));
    this.#rest = this.#rest.subarray(part.length);
    return part;
  }

  async line(): Promise<string> {
    let text = "";
    while (!text.endsWith("\n")) {
      const part = (await this.take(4096, LINE_FEED)) as Uint8Array;
      if ((this.textBytes += part.length) > TEXT_BYTES_MAX) throw invalid("more than 64 KiB of headers");
      text += String.fromCharCode.apply(null, part as unknown as number[]);
    }
    if (!/^[\t\x20-\x7e\x80-\xff]*\r\n$/.test(text)) throw invalid("an invalid character");
    return text.slice(0, -2);
  }

  async headers(): Promise<HeaderList> {
    const list: HeaderList = [];
    for (let line = await this.line(); line; line = await this.line()) {
      const match = /^([\w!#$%&'*+.^`|~-]+):[ \t]*(.*[^ \t])?/.exec(line);
      if (!match) throw invalid("an invalid header");
      list.push([match[1].toLowerCase(), match[2] ?? ""]);
    }
    return list;
  }

  async *sized(size: number): AsyncGenerator<Uint8Array> {
    for (let part; size > 0 && (part = await this.take(size)); size -= part.length) yield part;
  }

  async *chunked(): AsyncGenerator<Uint8Array> {
    for (;;) {
      this.textBytes = 0;
      const size = parseInt(/^0*([\da-f]{1,12})[ \t]*(;|$)/i.exec(await this.line())?.[1] ?? "", 16);
      if (Number.isNaN(size)) throw invalid("an invalid chunk size");
      if (size === 0) return void (await this.headers());
      yield* this.sized(size);
      if (await this.line()) throw invalid("a chunk that is longer than its size");
    }
  }
}

function bodyOf(input: Input, headers: HeaderList): AsyncGenerator<Uint8Array> {
  const [length, coding] = ["content-length", "transfer-encoding"].map((wanted) => headers.flatMap(([name, value]) => (name === wanted ? value : [])));
  if (length.length + coding.length === 0) return input.sized(Infinity);
  if (length.length === 0 && coding.join().toLowerCase() === "chunked") return input.chunked();
  if (coding.length === 0 && /^\d{1,15}$/.test(length.join())) return input.sized(Number(length[0]));
  throw invalid("an invalid Content-Length or Transfer-Encoding");
}

export async function readResponse(source: Chunks, method: string): Promise<Received> {
  const input = new Input(source);
  for (;;) {
    const status = Number(/^HTTP\/1\.[01] ([1-9]\d\d)( |$)/.exec(await input.line())?.[1]);
    if (!status || status === 101) throw invalid(status ? "an upgrade, which is not supported" : "an invalid status line");
    const headers = await input.headers();
    if (status < 200) continue;
    const parts = method === "HEAD" || status === 204 || status === 304 ? input.sized(0) : bodyOf(input, headers);
    return { status, headers, body: { read: async () => (await parts.next()).value as Uint8Array | undefined, cancel: (reason) => source.cancel(reason) } };
  }
}
