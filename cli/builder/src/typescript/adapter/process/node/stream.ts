// `node:stream`: jco-std's.

import Stream from "#std/stream/index.js";

// Otherwise the callbacks of buffered writes are never called.
Object.assign(Stream.Duplex.prototype, { destroy: Stream.Writable.prototype.destroy });

export default Stream;
