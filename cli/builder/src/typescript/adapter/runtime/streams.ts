// The parts of web streams that the engine lacks.

export class TextDecoderStream {
  readonly readable: ReadableStream<string>;
  readonly writable: WritableStream<Uint8Array>;

  constructor(label?: string, options?: TextDecoderOptions) {
    const decoder = new TextDecoder(label, options);
    const put = (text: string, controller: TransformStreamDefaultController<string>): void => void (text && controller.enqueue(text));
    Object.assign(this, { encoding: decoder.encoding, fatal: decoder.fatal, ignoreBOM: decoder.ignoreBOM });
    ({ readable: this.readable, writable: this.writable } = new TransformStream<Uint8Array, string>({
      transform: (bytes, controller) => put(decoder.decode(bytes, { stream: true }), controller),
      flush: (controller) => put(decoder.decode(), controller),
    }));
  }
}

export class TextEncoderStream {
  readonly encoding = "utf-8";
  readonly readable: ReadableStream<Uint8Array>;
  readonly writable: WritableStream<string>;

  constructor() {
    const encoder = new TextEncoder();
    const put = (text: string, controller: TransformStreamDefaultController<Uint8Array>): void => void (text && controller.enqueue(encoder.encode(text)));
    /** A high surrogate at the end of a chunk, which the next chunk may complete. */
    let pending = "";
    ({ readable: this.readable, writable: this.writable } = new TransformStream<string, Uint8Array>({
      transform(chunk, controller) {
        const text = `${pending}${chunk}`;
        pending = (text.charCodeAt(text.length - 1) & 0xfc00) === 0xd800 ? text.slice(-1) : "";
        put(pending ? text.slice(0, -1) : text, controller);
      },
      flush: (controller) => put(pending, controller),
    }));
  }
}

/** A generator would not lock or cancel the stream before its first step. */
function values(this: ReadableStream<unknown>, options?: { preventCancel?: boolean }): AsyncIterableIterator<unknown> {
  const reader = this.getReader();
  let isDone = false;
  let last: Promise<unknown> = Promise.resolve();
  const inOrder = <T>(step: () => Promise<T>): Promise<T> => (last = last.then(step, step));
  const release = (): void => ((isDone = true), reader.releaseLock());

  async function read(): Promise<IteratorResult<unknown>> {
    if (isDone) return { value: undefined, done: true };
    let result;
    try {
      return (result = await reader.read()) as IteratorResult<unknown>;
    } finally {
      if (!result || result.done) release();
    }
  }

  async function stop(value: unknown): Promise<IteratorResult<unknown>> {
    if (!isDone) {
      const cancelled = options?.preventCancel || reader.cancel(value);
      release();
      await cancelled;
    }
    return { value, done: true };
  }

  const iterator = { next: () => inOrder(read), return: (value: unknown) => inOrder(() => stop(value)), [Symbol.asyncIterator]: () => iterator };
  return iterator;
}
Object.assign(ReadableStream.prototype, { values, [Symbol.asyncIterator]: values });

Object.assign(ReadableStream, {
  from(source: Iterable<unknown> | AsyncIterable<unknown>): ReadableStream<unknown> {
    const items = (async function* () {
      yield* source;
    })();
    const pull = (controller: ReadableStreamDefaultController): Promise<void> => items.next().then(({ done, value }) => (done ? controller.close() : controller.enqueue(value)));
    return new ReadableStream({ pull, cancel: async () => void (await items.return()) }, { highWaterMark: 0 });
  },
});

function controllerOf(Stream: new (source: { start: (controller: object) => void }) => object): object {
  let found = {};
  void new Stream({ start: (controller) => void (found = controller) });
  return found;
}

// The engine has these classes, but no globals for them.
for (const [name, sample] of Object.entries({
  WritableStreamDefaultWriter: () => new WritableStream().getWriter(),
  WritableStreamDefaultController: () => controllerOf(WritableStream),
  TransformStreamDefaultController: () => controllerOf(TransformStream),
})) {
  const set = (value: unknown): unknown => (Object.defineProperty(globalThis, name, { value, writable: true, configurable: true }), value);
  Object.defineProperty(globalThis, name, { get: () => set(sample().constructor), set, configurable: true });
}

/** A stream of the same chunks that is no byte stream. A reader may detach a chunk's buffer, so each is a copy. */
function copyOf(source: ReadableStream<Uint8Array>): ReadableStream<Uint8Array> {
  const reader = source.getReader();
  const pull = (controller: ReadableStreamDefaultController): Promise<void> => reader.read().then(({ done, value }) => (done ? controller.close() : controller.enqueue(value.slice())));
  return new ReadableStream({ pull, cancel: (reason) => reader.cancel(reason) }, { highWaterMark: 0 });
}

const engineTee = ReadableStream.prototype.tee;
ReadableStream.prototype.tee = function tee(this: ReadableStream): [ReadableStream, ReadableStream] {
  try {
    return engineTee.call(this);
  } catch (error) {
    if (!String(error).includes("byte streams")) throw error;
    const [first, second] = engineTee.call(copyOf(this));
    return [copyOf(first), copyOf(second)];
  }
};
