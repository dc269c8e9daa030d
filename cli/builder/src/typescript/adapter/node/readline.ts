// `node:readline`. The terminal edits and displays lines itself, so there are no key events, history or completion.

import { EventEmitter } from "node:events";
import { Readable, type Writable } from "node:stream";
import { StringDecoder } from "node:string_decoder";
import type { WriteStream } from "node:tty";
import { AbortError, codedError } from "#std/errors/core.js";
import { cursor } from "./cursor.ts";

type Options = { input: Readable; output?: Writable; prompt?: string; terminal?: boolean; signal?: AbortSignal };
type QuestionOptions = { signal?: AbortSignal };

const QUEUED_LINES_MAX = 1024;
const { stdin, stdout, stderr } = process;

class Interface extends EventEmitter {
  readonly input: Readable;
  readonly output: Writable | undefined;
  readonly terminal: boolean;
  line = "";
  closed = false;
  readonly #decoder = new StringDecoder("utf8");
  #prompt: string;
  #lines: AsyncIterator<string> | undefined;
  #followsReturn = false;
  #answer: ((line: string) => void) | undefined;
  readonly #onData = (chunk: string | Buffer): void => this.write(chunk);
  readonly #onError = (error: Error): unknown => this.emit("error", error);
  readonly #onEnd = (): void => {
    if (this.line) this.#deliver(this.line);
    this.close();
  };

  constructor(given: Options | Readable, output?: Writable) {
    super();
    const options: Options = "input" in given ? given : { input: given, output };
    this.input = options.input;
    this.output = options.output;
    this.terminal = options.terminal ?? Boolean((this.output as WriteStream | undefined)?.isTTY);
    this.#prompt = options.prompt ?? "> ";
    if (options.signal?.aborted) process.nextTick(() => this.close());
    options.signal?.addEventListener("abort", () => this.close());
    this.input.on("data", this.#onData).on("end", this.#onEnd).on("error", this.#onError).resume();
  }

  write(chunk: string | Buffer): void {
    const text = typeof chunk === "string" ? chunk : this.#decoder.write(chunk);
    if (!text) return;
    const lines = text.slice(Number(this.#followsReturn && text[0] === "\n")).split(/\r\n|[\r\n]/);
    this.#followsReturn = text.endsWith("\r");
    lines[0] = this.line + lines[0];
    this.line = lines.pop() as string;
    for (const line of lines) this.#deliver(line);
  }

  #deliver(line: string): void {
    const answer = this.#answer;
    this.#answer = undefined;
    if (answer) answer(line);
    else this.emit("line", line);
  }

  _writeToOutput(text: string): void {
    this.output?.write(text);
  }

  #show(text: string): void {
    // Programs hide a password by filtering the echo, which here does not pass through them. Some begin just after the question.
    const hide = (): void => {
      const isFiltered = (this.output !== stdout && this.output !== stderr) || this._writeToOutput !== Interface.prototype._writeToOutput;
      if (this.terminal && this.input === stdin && !this.closed) stdin.setRawMode(isFiltered);
    };
    hide();
    process.nextTick(hide);
    this.input.resume();
    this._writeToOutput(text);
  }

  question(query: string, ...rest: unknown[]): unknown {
    if (this.closed) throw codedError(new Error("readline was closed"), "ERR_USE_AFTER_CLOSE");
    const answer = (this.#answer = rest.pop() as () => void);
    (rest[0] as QuestionOptions | undefined)?.signal?.addEventListener("abort", () => this.#answer === answer && (this.#answer = undefined));
    return this.#show(query);
  }

  prompt(): void {
    this.#show(this.#prompt);
  }

  setPrompt(prompt: string): void {
    this.#prompt = prompt;
  }

  getPrompt(): string {
    return this.#prompt;
  }

  pause(): this {
    return this.input.pause(), this.emit("pause"), this;
  }

  resume(): this {
    return this.input.resume(), this.emit("resume"), this;
  }

  close(): void {
    if (this.closed) return;
    this.closed = true;
    this.pause().input.off("data", this.#onData).off("end", this.#onEnd).off("error", this.#onError);
    if (this.terminal && this.input === stdin) stdin.setRawMode(false);
    this.emit("close");
  }

  [Symbol.asyncIterator](): AsyncIterator<string> {
    if (this.#lines) return this.#lines;
    const lines = new Readable({ objectMode: true, highWaterMark: QUEUED_LINES_MAX, read: () => void (this.closed || this.input.resume()) });
    this.on("line", (line) => lines.push(line) || this.input.pause()).on("close", () => lines.push(null)).on("error", (error: Error) => lines.destroy(error));
    return (this.#lines = lines.on("close", () => this.close())[Symbol.asyncIterator]());
  }
}

class PromiseInterface extends Interface {
  override question(query: string, options?: QuestionOptions): Promise<string> {
    return new Promise((resolve, reject) => {
      const abort = (): void => reject(new AbortError(undefined, { cause: options?.signal?.reason }));
      if (options?.signal?.aborted) return abort();
      options?.signal?.addEventListener("abort", abort);
      super.question(query, options, resolve);
    });
  }
}

export default {
  ...cursor,
  Interface,
  createInterface: (given: Options | Readable, output?: Writable) => new Interface(given, output),
  emitKeypressEvents(): never {
    throw new Error("readline.emitKeypressEvents is not supported: the terminal delivers whole lines");
  },
  promises: { Interface: PromiseInterface, createInterface: (given: Options | Readable, output?: Writable) => new PromiseInterface(given, output) },
};
