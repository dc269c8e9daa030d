// `node:stream`: jco-std's.

import Stream from "#std/stream/index.js";

// Otherwise the callbacks of buffered writes are never called.
Object.assign(Stream.Duplex.prototype, { destroy: Stream.Writable.prototype.destroy });

/** The engine does not tell whether a web stream has been read, so one counts as read once it has had a reader. */
const disturbed = new WeakSet<object>();
for (const name of ["getReader", "cancel"] as const) {
  const method = ReadableStream.prototype[name] as (option?: unknown) => unknown;
  Reflect.set(ReadableStream.prototype, name, function (this: ReadableStream, option?: unknown): unknown {
    const result = method.call(this, option);
    return disturbed.add(this), result;
  });
}
const isClassicDisturbed = Stream.isDisturbed;
const isDisturbed = (stream: unknown): boolean => (stream instanceof ReadableStream ? stream.locked || disturbed.has(stream) : isClassicDisturbed(stream as never));
for (const holder of [Stream, Stream.Readable]) Object.assign(holder, { isDisturbed });

export default Stream;
