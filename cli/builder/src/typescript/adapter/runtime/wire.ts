// Headers and bodies of wasi:http, for incoming and outgoing requests.

import { Fields, type IncomingBody, OutgoingBody } from "wasi:http/types@0.2.12";
import type { InputStream, OutputStream } from "wasi:io/streams@0.2.12";
import type { Pollable } from "wasi:io/poll@0.2.12";
import { atEnd, whenReady } from "#mode/loop.ts";
import type { Chunks, HeaderList } from "./messages.ts";

const READ_BYTES = 65_536n;
/** The host sets these itself, and refuses them from a guest. */
const CONNECTION_HEADER = /^(connection|host|http2-settings|keep-alive|proxy-(authenticate|authorization|connection)|te|transfer-encoding|upgrade)$/i;
const encoder = new TextEncoder();

/** The host's error, such as `{ tag: "closed" }`. */
export function payloadOf(error: unknown): { tag: string; val?: unknown } | undefined {
  return (error as { payload?: { tag: string } } | undefined)?.payload;
}

/** Turns the host's error into one with a message and the caller's stack. */
export function callHost<T>(subject: string, action: () => T): T {
  try {
    return action();
  } catch (error) {
    const payload = payloadOf(error);
    throw payload ? new Error(`${subject}: ${String(payload.val ?? payload.tag)}`) : error;
  }
}

function latin1(text: string): Uint8Array {
  const bytes = encoder.encode(text);
  if (bytes.length === text.length) return bytes;
  if (/[\u0100-\uffff]/.test(text)) throw new TypeError(`the header value ${JSON.stringify(text)} has a character above U+00FF`);
  return Uint8Array.from(text, (character) => character.charCodeAt(0));
}

export function toFields(headers: HeaderList): Fields {
  const list: [string, Uint8Array][] = [];
  for (let i = 0; i < headers.length; i++) if (!CONNECTION_HEADER.test(headers[i][0])) list.push([headers[i][0], latin1(headers[i][1])]);
  try {
    return Fields.fromList(list);
  } catch (error) {
    throw new TypeError(`one of the headers ${list.map(([name]) => JSON.stringify(name)).join(", ")} is refused: ${payloadOf(error)?.tag}`);
  }
}

/** Also drops the handle. */
export function fromFields(fields: Fields): HeaderList {
  const entries = fields.entries();
  fields[Symbol.dispose]();
  return entries.map((entry) => [entry[0], String.fromCharCode.apply(null, entry[1] as unknown as number[])]);
}

/** A host stream that is closed at the end of the request, or before. */
abstract class Channel {
  /** Why it is closed. */
  protected failure: unknown;
  #interrupt: (() => void) | undefined;
  readonly #forget = atEnd(() => this.cancel(new Error("the request has ended; pass work that outlasts its response to waitUntil")));

  protected abstract release(): void;

  protected wait(pollable: Pollable): Promise<void> {
    return new Promise((resume) => {
      const stop = whenReady(pollable, resume);
      this.#interrupt = () => (stop(), resume());
    });
  }

  cancel(reason?: unknown): void {
    if (this.failure) return;
    this.failure = reason || "closed";
    this.#forget();
    // The host traps if a stream is dropped before its pollable.
    this.#interrupt?.();
    this.release();
  }
}

export class BodyReader extends Channel implements Chunks {
  readonly #body: IncomingBody;
  readonly #stream: InputStream;
  #hasEnded = false;

  constructor(body: IncomingBody) {
    super();
    this.#body = body;
    this.#stream = body.stream();
  }

  async read(): Promise<Uint8Array | undefined> {
    while (!this.failure) {
      try {
        const bytes = this.#stream.read(READ_BYTES);
        if (bytes.length > 0) return bytes;
        await this.wait(this.#stream.subscribe());
      } catch (error) {
        this.#hasEnded = payloadOf(error)?.tag === "closed";
        this.cancel(this.#hasEnded ? undefined : new TypeError(`the body was interrupted: ${describe(error)}`));
      }
    }
    if (this.#hasEnded || this.failure === "closed") return undefined;
    throw this.failure;
  }

  protected release(): void {
    this.#stream[Symbol.dispose]();
    this.#body[Symbol.dispose]();
  }
}

export class BodyWriter extends Channel {
  readonly #body: OutgoingBody;
  readonly #stream: OutputStream;
  #isComplete = false;

  constructor(body: OutgoingBody) {
    super();
    this.#body = body;
    this.#stream = body.write();
  }

  /** False if the body is closed, usually because the peer has left. One write at a time. */
  write(bytes: Uint8Array): boolean | Promise<boolean> {
    try {
      while (bytes.length > 0 && !this.failure) {
        const room = Number(this.#stream.checkWrite());
        if (room === 0) return this.wait(this.#stream.subscribe()).then(() => this.write(bytes));
        this.#stream.write(room < bytes.length ? bytes.subarray(0, room) : bytes);
        if (room >= bytes.length) break;
        bytes = bytes.subarray(room);
      }
    } catch (error) {
      if (payloadOf(error)?.tag !== "closed") console.error(`cannot send a body: ${describe(error)}`);
      this.cancel();
    }
    return !this.failure;
  }

  /** Sends all chunks and finishes the body. False if it was closed before. */
  async send(chunks: Chunks): Promise<boolean> {
    try {
      for (let chunk = await chunks.read(); chunk; chunk = await chunks.read()) {
        if (await this.write(chunk)) continue;
        chunks.cancel();
        return false;
      }
    } catch (error) {
      this.cancel();
      throw error;
    }
    this.finish();
    return true;
  }

  /** Without this, the peer sees the body as interrupted. */
  finish(): void {
    this.#isComplete = true;
    this.cancel();
  }

  protected release(): void {
    this.#stream[Symbol.dispose]();
    if (!this.#isComplete) return this.#body[Symbol.dispose]();
    try {
      OutgoingBody.finish(this.#body, undefined);
    } catch (error) {
      console.error(`a body is shorter than its Content-Length: ${payloadOf(error)?.tag}`);
    }
  }
}

/** The text of a stream's error. Drops its handle. */
function describe(error: unknown): string {
  const handle = payloadOf(error)?.val as (Disposable & { toDebugString(): string }) | undefined;
  const text = handle?.toDebugString() ?? String(error);
  handle?.[Symbol.dispose]();
  return text;
}
