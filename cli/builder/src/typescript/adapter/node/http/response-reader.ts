// Reads the response to one ClientRequest from its socket, and then closes the socket or returns it to the agent.

import { guarded, nextTick } from "#mode/loop.ts";
import { IncomingMessage } from "../http-message.ts";
import type { ClientRequest } from "./client.ts";
import { connectionReset } from "./errors.ts";
import type { HttpSocket } from "./outgoing.ts";
import { type Head, Parser, type Receiver, type Sequel } from "./parser.ts";

export class ResponseReader implements Receiver {
  readonly #request: ClientRequest;
  readonly #socket: HttpSocket;
  readonly #listeners = new Map<string, (value: never) => void>();
  readonly #input: Buffer[] = [];
  /** Unset once the response is complete or has failed. */
  #parser: Parser | undefined;
  #incoming: IncomingMessage | undefined;

  constructor(request: ClientRequest, socket: HttpSocket) {
    this.#request = request;
    this.#socket = socket;
    socket._httpMessage = request;
    this.#listen("error", this.#fail);
  }

  start(): void {
    this.#parser = new Parser("RESPONSE", this, this.#request);
    this.#listen("data", this.#onData);
    this.#listen("end", this.#onSocketEnd);
    this.#listen("close", this.#onClose);
    this.#listen("drain", () => this.#request._onDrain());
  }

  stop(): void {
    this.#listeners.forEach((listener, event) => this.#socket.off(event, listener as () => void));
  }

  #listen(event: string, method: (value: never) => void): void {
    const listener = (value: never): void => this.#request._scope.runInAsyncScope(() => method.call(this, value));
    this.#listeners.set(event, listener);
    this.#socket.on(event, listener as () => void);
  }

  /** A listener can make a socket in memory deliver more while the parser runs. */
  #onData(bytes: Buffer): void {
    if (this.#input.push(bytes) > 1) return;
    try {
      for (const part of this.#input) this.#parse(part);
    } finally {
      this.#input.length = 0;
    }
  }

  #parse(bytes: Buffer): void {
    // Bytes after the response would be taken as the response to the socket's next request.
    if (!this.#parser) return void (this.#request.shouldKeepAlive = false);
    const parser = this.#parser;
    const result = parser.execute(bytes);
    if (typeof result !== "number") this.#fail(result);
    else if (this.#incoming?.upgrade) this.#handOver(this.#incoming, bytes.subarray(result));
    else if (this.#request.res?.complete) {
      this.#parser = undefined;
      if (parser.isBusy) this.#request.shouldKeepAlive = false;
    }
  }

  onHead(head: Head): Sequel {
    const request = this.#request;
    if (request.res) return (this.#incoming = undefined), this.#socket.destroy(), "other-protocol";
    const response = (this.#incoming = new IncomingMessage(this.#socket)._begin(head, request));
    if (head.upgrade || request.method === "CONNECT") return (response.upgrade = true), (request.res = response), "other-protocol";
    if (head.statusCode >= 100 && head.statusCode < 200 && head.statusCode !== 101) {
      const { statusCode, statusMessage, httpVersion, httpVersionMajor, httpVersionMinor, headers, rawHeaders } = response;
      if (statusCode === 100) request.emit("continue");
      request.emit("information", { statusCode, statusMessage, httpVersion, httpVersionMajor, httpVersionMinor, headers, rawHeaders });
      return "no-body";
    }
    request.shouldKeepAlive &&= head.shouldKeepAlive;
    request.res = Object.assign(response, { req: request, client: this.#socket });
    request._publish("response.finish", { response });
    response.on("end", () => this.#onRead());
    request.on("finish", () => request._ended && request.shouldKeepAlive && this.#free());
    this.#listen("timeout", () => request._ended || response.emit("timeout"));
    // After an exception in a listener, the parser could not continue.
    guarded(() => (!request.aborted && request.emit("response", response)) || response._dump());
    return request.method === "HEAD" ? "no-body" : "body";
  }

  onBody(bytes: Buffer): void {
    guarded(() => this.#incoming?._receive(bytes));
  }

  onEnd(trailers: string[]): void {
    this.#incoming?._end(trailers);
    // A pooled socket must notice that the server closes it.
    if (!this.#incoming?.upgrade) this.#socket.resume();
  }

  #handOver(response: IncomingMessage, rest: Buffer): void {
    const [request, socket] = [this.#request, this.#socket];
    const event = request.method === "CONNECT" ? "connect" : "upgrade";
    this.#parser = undefined;
    if (request.listenerCount(event) === 0) return void socket.destroy();
    this.stop();
    if (request.timeoutCb) socket.off("timeout", request.timeoutCb);
    socket.emit("agentRemove");
    // The socket keeps what arrives until its new owner reads.
    Object.assign(socket, { _httpMessage: null, readableFlowing: null });
    request.emit(event, response, socket, rest);
    request._emitClose();
  }

  /** The program has read the whole response. */
  #onRead(): void {
    const [request, socket] = [this.#request, this.#socket];
    request._ended = true;
    if (request.timeoutCb) socket.off("timeout", request.timeoutCb);
    if (request.shouldKeepAlive) return void (request.writableFinished && !request.res?.aborted && this.#free());
    if (!socket.writable) return;
    if (socket.destroySoon) socket.destroySoon();
    else socket.end();
  }

  #free(): void {
    const [request, socket] = [this.#request, this.#socket];
    if (request.destroyed) return;
    if (request.timeoutCb) socket.setTimeout?.(0);
    this.stop();
    request.timeoutCb = null;
    request.destroyed = true;
    Object.assign(request.res as object, { socket: null });
    nextTick(() => (request._emitClose(), socket.emit("free")));
  }

  #fail(error: Error): void {
    this.#parser = undefined;
    this.#socket._hadError = true;
    this.#socket.destroy();
    this.#request._fail(error);
  }

  #onSocketEnd(): void {
    if (!this.#request.res && !this.#socket._hadError) return this.#fail(connectionReset("socket hang up"));
    this.#parser?.finish();
    this.#socket.destroy();
  }

  #onClose(): void {
    const request = this.#request;
    request.destroyed = true;
    if (request.res && !request.res.complete) request.res.destroy(connectionReset("aborted"));
    else if (!request.res && !this.#socket._hadError) this.#fail(connectionReset("socket hang up"));
    request.outputData.length = 0;
    request._emitClose();
  }
}
