// Replaces the package thread-stream, on which pino runs its transports. The transport runs in the program's only thread.

import { EventEmitter } from "node:events";
import type { Writable } from "node:stream";
import { Module } from "./modules.ts";

type Done = (error?: Error | null) => void;
type Destination = Writable & { flush?: (done: Done) => void; flushSync?: () => void };

async function createDestination(filename: string, workerData: unknown): Promise<Destination> {
  let create: unknown = await new Module("[thread-stream]").import(filename);
  while (typeof create === "object" && create !== null) create = (create as { default: unknown }).default;
  if (typeof create !== "function") throw new TypeError(`${filename} exports no function`);
  return create(workerData) as Destination;
}

export default class ThreadStream extends EventEmitter {
  closed = false;
  destroyed = false;
  writableEnded = false;
  writableFinished = false;
  writableErrored: Error | null = null;
  #destination: Destination | undefined;
  /** What was written while the transport starts. */
  #early = "";

  constructor({ filename, workerData }: { filename: string; workerData?: unknown }) {
    super();
    // A process that exits cannot wait for the transport.
    const printEarly = (): unknown => this.#early && process.stderr.write(this.#early);
    process.once("exit", printEarly);
    createDestination(filename, workerData).then((destination) => {
      process.off("exit", printEarly);
      this.#start(destination);
    }, (error: Error) => this.#close(error));
  }

  #start(destination: Destination): void {
    this.#destination = destination;
    destination.on("error", (error) => this.#close(error)).on("close", () => this.#close()).on("drain", () => this.emit("drain"));
    if (this.#early) destination.write(this.#early);
    this.#early = "";
    if (this.writableEnded) destination.end();
    this.emit("ready");
  }

  #close(error?: Error): void {
    if (this.destroyed) return;
    [this.closed, this.destroyed, this.writableFinished, this.writableErrored] = [true, true, !error, error ?? null];
    process.nextTick(() => (error ? this.emit("error", error) : this.emit("finish"), this.emit("close")));
  }

  get ready(): boolean {
    return this.#destination !== undefined;
  }

  get writable(): boolean {
    return !this.destroyed && !this.writableEnded;
  }

  write(text: string): boolean {
    if (!this.writable) return process.nextTick(() => this.emit("error", new Error("the transport has ended"))), false;
    if (this.#destination) return this.#destination.write(text);
    this.#early += text;
    return true;
  }

  end(): void {
    if (!this.writable) return;
    this.writableEnded = true;
    this.#destination?.end();
  }

  flush(done: Done = () => {}): void {
    if (this.destroyed) process.nextTick(done, new Error("the transport has ended"));
    else if (!this.#destination) this.once("ready", () => this.flush(done));
    else if (this.#destination.flush) this.#destination.flush(done);
    else setImmediate(done);
  }

  flushSync(): void {
    if (this.writable) this.#destination?.flushSync?.();
  }

  /** The transport's own work keeps the process running. */
  ref(): void {}

  unref(): void {}
}
