// `node:stream`: the package readable-stream, which lacks the conversions to and from web streams.

import type NodeStream from "node:stream";
import { toBytes, toStream } from "../runtime/messages.ts";

const Stream = require("readable-stream/lib/stream.js") as typeof NodeStream;

Object.assign(Stream.Readable, {
  fromWeb: (stream: AsyncIterable<Uint8Array>) => Stream.Readable.from(stream, { objectMode: false }),
  toWeb(stream: NodeStream.Readable): ReadableStream<Uint8Array> {
    const chunks = stream[Symbol.asyncIterator]() as AsyncIterator<string | Uint8Array>;
    return toStream({ read: () => chunks.next().then(({ done, value }) => (done ? undefined : toBytes(value))), cancel: () => void stream.destroy() });
  },
});

// Otherwise the callbacks of buffered writes are never called.
Object.assign(Stream.Duplex.prototype, { destroy: Stream.Writable.prototype.destroy });

export default Stream;
