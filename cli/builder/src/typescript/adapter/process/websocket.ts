// The global WebSocket, after https://websockets.spec.whatwg.org. The package ws has the protocol.

import type { EventEmitter } from "node:events";
import { guarded } from "./tasks.ts";
import { CloseEvent, MessageEvent } from "./websocket-events.ts";

interface Client extends EventEmitter {
  readyState: number;
  bufferedAmount: number;
  protocol: string;
  extensions: string;
  send(data: string | ArrayBuffer | ArrayBufferView): void;
  close(code?: number, reason?: string): void;
}

type Options = { protocols?: string | string[]; headers?: HeadersInit; dispatcher?: unknown };

const STATES = { CONNECTING: 0, OPEN: 1, CLOSING: 2, CLOSED: 3 };
const REASON_BYTES_MAX = 123;
const ABNORMAL_CLOSURE = 1006;

export class WebSocket extends EventTarget {
  readonly url: string;
  binaryType: "blob" | "arraybuffer" = "blob";
  onopen = null;
  onmessage = null;
  onerror = null;
  onclose = null;
  readonly #client: Client;
  /** The last action that waits for a Blob to be read. */
  #backlog: Promise<void> | undefined;
  #isClosing = false;

  constructor(address: string | URL, given: Options["protocols"] | Options = []) {
    super();
    const { protocols, headers, dispatcher }: Options = typeof given === "string" || Array.isArray(given) ? { protocols: given } : given;
    const url = URL.parse(String(address))?.href.replace(/^http/, "ws");
    if (!url || !/^wss?:[^#]*$/.test(url)) throw new DOMException(`${address} is not the URL of a WebSocket`, "SyntaxError");
    if (dispatcher) throw new DOMException("the option dispatcher of WebSocket is not supported", "NotSupportedError");
    this.url = url;
    const { origin } = new URL(url);
    const Client = require("ws") as new (...args: unknown[]) => Client;
    this.#client = new Client(url, protocols, { headers: Object.fromEntries(new Headers(headers)), perMessageDeflate: false })
      .on("open", () => this.#fire(new Event("open")))
      .on("message", (data: Buffer, isBinary: boolean) => this.#fire(new MessageEvent("message", { data: this.#decode(data, isBinary), origin })))
      .on("error", (error: Error) => this.#fire(Object.assign(new Event("error"), { error, message: error.message })))
      .on("close", (code: number, reason: Buffer) => this.#fire(new CloseEvent("close", { code, reason: reason.toString(), wasClean: code !== ABNORMAL_CLOSURE })));
  }

  get readyState(): number {
    return Math.max(this.#client.readyState, this.#isClosing ? STATES.CLOSING : 0);
  }

  get bufferedAmount(): number {
    return this.#client.bufferedAmount;
  }

  get protocol(): string {
    return this.#client.protocol;
  }

  get extensions(): string {
    return this.#client.extensions;
  }

  #decode(data: Buffer, isBinary: boolean): string | Blob | ArrayBuffer {
    if (!isBinary) return data.toString();
    const bytes = new Uint8Array(data);
    return this.binaryType === "arraybuffer" ? bytes.buffer : new Blob([bytes]);
  }

  #fire(event: Event): void {
    const type = event.type as "open" | "message" | "error" | "close";
    const handler = this[`on${type}`] as ((event: Event) => void) | null;
    if (handler) this.addEventListener(type, () => guarded(() => handler.call(this, event)), { once: true });
    this.dispatchEvent(event);
  }

  #inOrder<T>(value: T | Promise<T>, action: (value: T) => void): void {
    if (!this.#backlog && !(value instanceof Promise)) return action(value);
    const backlog: Promise<void> = Promise.all([value, this.#backlog]).then(([result]) => {
      if (this.#backlog === backlog) this.#backlog = undefined;
      action(result);
    });
    this.#backlog = backlog;
  }

  send(data: unknown): void {
    if (this.readyState === STATES.CONNECTING) throw new DOMException("Sent before connected.", "InvalidStateError");
    if (this.readyState !== STATES.OPEN) return;
    // The program may change its bytes after this call.
    const bytes = ArrayBuffer.isView(data) ? new Uint8Array(data.buffer, data.byteOffset, data.byteLength).slice() : data instanceof ArrayBuffer ? data.slice(0) : undefined;
    this.#inOrder<string | ArrayBuffer | Uint8Array>(data instanceof Blob ? data.arrayBuffer() : (bytes ?? String(data)), (value) => this.#client.send(value));
  }

  close(code?: number, reason?: string): void {
    if (code !== undefined && code !== 1000 && !(code >= 3000 && code <= 4999)) throw new DOMException("invalid code", "InvalidAccessError");
    if (reason !== undefined && Buffer.byteLength(reason) > REASON_BYTES_MAX) throw new DOMException(`Reason must be less than ${REASON_BYTES_MAX} bytes`, "SyntaxError");
    this.#isClosing = true;
    this.#inOrder(code ?? (reason ? 1000 : undefined), (status) => this.#client.close(status, reason));
  }
}
for (const target of [WebSocket, WebSocket.prototype]) Object.assign(target, STATES);
