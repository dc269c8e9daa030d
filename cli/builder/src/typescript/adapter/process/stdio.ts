// The standard streams.

import { setEcho } from "euston:process/terminal@0.1.0";
import { Readable, Writable } from "node:stream";
import { getStderr } from "wasi:cli/stderr@0.2.12";
import { getStdin } from "wasi:cli/stdin@0.2.12";
import { getStdout } from "wasi:cli/stdout@0.2.12";
import { getTerminalStderr } from "wasi:cli/terminal-stderr@0.2.12";
import { getTerminalStdin } from "wasi:cli/terminal-stdin@0.2.12";
import { getTerminalStdout } from "wasi:cli/terminal-stdout@0.2.12";
import type { InputStream, OutputStream } from "wasi:io/streams@0.2.12";
import { cursor } from "../node/cursor.ts";
import { build, needHost } from "../runtime/snapshot.ts";
import { whenReady } from "./loop.ts";
import { Handle, Immediate } from "./timers.ts";

const READ_BYTES = 65_536n;
/** The most that `blocking-write-and-flush` takes. */
const WRITE_BYTES = 4096;

let terminals: boolean[] | undefined;
let input: InputStream | undefined;

/** False during the build. A process with a terminal does not use the snapshot's modules. */
export function isatty(descriptor: number): boolean {
  if (!build.isRunning) terminals ??= [getTerminalStdin(), getTerminalStdout(), getTerminalStderr()].map(Boolean);
  return terminals?.[descriptor] ?? false;
}

/** Nothing at the end. */
function readInput(method: "read" | "blockingRead"): Uint8Array | undefined {
  needHost("standard input");
  try {
    return (input ??= getStdin())[method](READ_BYTES);
  } catch (error) {
    if ((error as { payload?: { tag: string } }).payload?.tag === "closed") return undefined;
    throw Object.assign(new Error("cannot read standard input"), { code: "EIO" });
  }
}

export function readAllInput(): Buffer {
  const chunks = [];
  for (let chunk = readInput("blockingRead"); chunk; chunk = readInput("blockingRead")) chunks.push(chunk);
  return Buffer.concat(chunks);
}

export class ReadStream extends Readable {
  readonly fd = 0;
  isTTY: true | undefined;
  isRaw = false;
  readonly #handle = new Handle();
  #stop: (() => void) | undefined;

  constructor() {
    super();
    // A paused stream lets the process end.
    this.on("pause", () => this.unref()).on("resume", () => this.ref());
  }

  override _read(): void {
    needHost("standard input");
    void new Immediate(() => this.destroyed || this.#receive());
  }

  #receive(): void {
    const bytes = readInput("read");
    if (bytes?.length === 0) this.#stop = whenReady((input as InputStream).subscribe(), () => this.#receive(), this.#handle);
    else this.push(bytes ?? null);
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#stop?.();
    done(error);
  }

  /** Hides what is typed. The terminal still delivers whole lines. */
  setRawMode(isRaw: boolean): this {
    needHost("the terminal");
    setEcho(!(this.isRaw = Boolean(isRaw)));
    return this;
  }

  ref(): this {
    return this.#handle.ref(), this;
  }

  unref(): this {
    return this.#handle.unref(), this;
  }
}

/** Writes synchronously, as Node.js does to files and pipes. */
export class WriteStream extends Writable {
  readonly fd: number;
  readonly _isStdio = true;
  isTTY: true | undefined;
  #stream: OutputStream | undefined;

  constructor(descriptor: number) {
    super({ autoDestroy: false });
    this.fd = descriptor;
  }

  override _write(bytes: Uint8Array, _: string, done: (error?: Error) => void): void {
    if (build.isRunning) return build.output.push(String(bytes)), done();
    this.#stream ??= this.fd === 1 ? getStdout() : getStderr();
    try {
      for (let offset = 0; offset < bytes.length; offset += WRITE_BYTES) this.#stream.blockingWriteAndFlush(bytes.subarray(offset, offset + WRITE_BYTES));
    } catch {
      return done(Object.assign(new Error("write EPIPE"), { code: "EPIPE" }));
    }
    done();
  }

  getColorDepth(): number {
    return this.isTTY && !process.env.NO_COLOR ? 4 : 1;
  }

  hasColors(count = 16): boolean {
    return count <= 2 ** this.getColorDepth();
  }
}

for (const [name, control] of Object.entries(cursor)) {
  Reflect.set(WriteStream.prototype, name, function (this: WriteStream, ...args: unknown[]): boolean {
    return control(this, ...args);
  });
}

export const [stdin, stdout, stderr] = [new ReadStream(), new WriteStream(1), new WriteStream(2)];

/** Returns whether there is one. */
export function detectTerminal(): boolean {
  const streams = [stdin, stdout, stderr].filter(({ fd }) => isatty(fd));
  for (const stream of streams) Object.assign(stream, { isTTY: true, columns: 80, rows: 24 });
  return streams.length > 0;
}
