// `node:worker_threads`, as the main thread sees it. Channels work, but no other thread can start.

import { EventEmitter } from "node:events";
import { missingMembers } from "../../node/missing.ts";
import { Immediate } from "../timers.ts";

type Listener = (event: { type: string; data: unknown; target: MessagePort }) => unknown;

/** Unlike in Node.js, an idle port does not keep the process running: nothing else could write to it. */
export class MessagePort extends EventEmitter {
  _peer: MessagePort | undefined;
  readonly _queue: unknown[] = [];
  #onmessage: Listener | null = null;

  constructor() {
    super();
    this.on("newListener", () => this._queue.length > 0 && this.start());
  }

  get onmessage(): Listener | null {
    return this.#onmessage;
  }

  set onmessage(listener: Listener | null) {
    if (this.#onmessage) this.removeEventListener("message", this.#onmessage);
    if ((this.#onmessage = listener)) this.addEventListener("message", listener);
  }

  addEventListener(type: string, listener: Listener, options?: { once?: boolean }): void {
    const call = (data: unknown): unknown => (options?.once && this.off(type, call), listener.call(this, { type, data, target: this }));
    this.on(type, Object.assign(call, { listener }));
  }

  removeEventListener(type: string, listener: Listener): void {
    this.off(type, listener);
  }

  postMessage(message: unknown, transfer?: Transferable[]): void {
    this._peer?._queue.push(structuredClone(message, Array.isArray(transfer) ? { transfer } : transfer));
    this._peer?.start();
  }

  start(): void {
    void new Immediate(() => {
      for (let count = this._queue.length; count > 0 && this._queue.length > 0 && this.listenerCount("message") > 0; count--) this.emit("message", this._queue.shift());
    });
  }

  close(): void {
    const peer = this._peer;
    if (!peer) return;
    this._peer = peer._peer = undefined;
    void new Immediate(() => (this.emit("close"), peer.emit("close")));
  }

  ref(): void {}

  unref(): void {}
}

export class MessageChannel {
  readonly port1 = new MessagePort();
  readonly port2 = new MessagePort();

  constructor() {
    [this.port1._peer, this.port2._peer] = [this.port2, this.port1];
  }
}

export default {
  ...missingMembers("worker_threads", "Worker BroadcastChannel", "a process has one thread"),
  MessageChannel,
  MessagePort,
  receiveMessageOnPort: (port: MessagePort) => (port._queue.length > 0 ? { message: port._queue.shift() } : undefined),
  isMainThread: true,
  threadId: 0,
  parentPort: null,
  workerData: null,
  resourceLimits: {},
};
