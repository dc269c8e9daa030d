// The option `signal` of `pipeTo` and `pipeThrough`, which the engine's streams refuse.

const { pipeTo, pipeThrough } = ReadableStream.prototype;
const ignore = (): void => {};

/** Pipes through a stream that fails with the signal's reason, so that the engine aborts the destination. */
async function pipeUntil(source: ReadableStream, destination: WritableStream, signal: AbortSignal, options: StreamPipeOptions): Promise<void> {
  if (!(signal instanceof AbortSignal)) throw new TypeError("signal must be an AbortSignal");
  const reader = source.getReader();
  let controller!: ReadableStreamDefaultController;
  let cancelled: Promise<void> | undefined;
  const relay = new ReadableStream({
    start: (given) => void (controller = given),
    pull: () => reader.read().then(({ done, value }) => (done ? controller.close() : controller.enqueue(value))),
    cancel: (reason) => reader.cancel(reason),
  }, { highWaterMark: 0 });
  const abort = (): void => {
    controller.error(signal.reason);
    if (!options.preventCancel) cancelled = reader.cancel(signal.reason).catch(ignore);
  };
  reader.closed.catch((error) => controller.error(error));
  if (signal.aborted) abort();
  signal.addEventListener("abort", abort);
  try {
    await pipeTo.call(relay, destination, { ...options, signal: undefined });
  } finally {
    signal.removeEventListener("abort", abort);
    await cancelled;
    try {
      reader.releaseLock();
    } catch {
      // With `preventCancel`, a read may still wait, and the engine then keeps the source locked.
    }
  }
}

Object.assign(ReadableStream.prototype, {
  pipeTo(this: ReadableStream, destination: WritableStream, options?: StreamPipeOptions): Promise<void> {
    return options?.signal ? pipeUntil(this, destination, options.signal, options) : pipeTo.call(this, destination, options);
  },
  pipeThrough(this: ReadableStream, pair: ReadableWritablePair, options?: StreamPipeOptions): ReadableStream {
    // The engine reports each invalid argument.
    if (!(options?.signal instanceof AbortSignal) || this.locked || pair.writable.locked) return pipeThrough.call(this, pair, options);
    pipeUntil(this, pair.writable, options.signal, options).catch(ignore);
    return pair.readable;
  },
});
