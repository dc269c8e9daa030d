import { buffer } from "node:stream/consumers";
import { promisify } from "node:util";
import zlib, { constants, crc32 } from "node:zlib";

const TEXT = Buffer.from(JSON.stringify(Array.from({ length: 4000 }, (_, id) => ({ id, name: `item ${id % 97}` }))));
const PAIRS = [["gzip", "gunzip"], ["deflate", "inflate"], ["deflateRaw", "inflateRaw"], ["brotliCompress", "brotliDecompress"]];
const FAST = { params: { [constants.BROTLI_PARAM_QUALITY]: 4 } };

/** Compressors may choose other bytes, so the cases return what the bytes decode to. */
const summary = (bytes) => [bytes.length, crc32(bytes)];
const through = async (bytes, stream) => Buffer.from(await new Response(new Response(bytes).body.pipeThrough(stream)).arrayBuffer());

function failureOf(call) {
  try {
    return call();
  } catch ({ name, code, errno, message }) {
    return [name, code, errno, message];
  }
}

export function* compression() {
  for (const [pack, unpack] of PAIRS) {
    const packed = zlib[`${pack}Sync`](TEXT, FAST);
    yield [pack, async () => [packed.length < TEXT.length / 5, summary(await promisify(zlib[unpack])(packed)), summary(zlib[`${unpack}Sync`](await promisify(zlib[pack])(TEXT, FAST)))]];
    yield [`${pack} errors`, () => [[packed.subarray(0, -1)], [packed, { maxOutputLength: 99 }], [1], [packed, { chunkSize: 1 }]].map((args) => failureOf(() => zlib[`${unpack}Sync`](...args)))];
  }
  yield ["flush and params", async () => {
    const stream = zlib.createGzip();
    stream.write("first");
    await new Promise((done) => stream.params(0, constants.Z_DEFAULT_STRATEGY, done));
    const head = stream.read();
    const rest = await buffer(stream.end("a".repeat(100)));
    return [`${zlib.gunzipSync(head, { finishFlush: constants.Z_SYNC_FLUSH })}`, summary(zlib.gunzipSync(Buffer.concat([head, rest]))), stream.bytesWritten];
  }];
  yield ["dictionary", () => {
    const dictionary = TEXT.subarray(0, 500);
    const packed = zlib.deflateSync(dictionary, { dictionary });
    return [packed.length < 40, ...[{ dictionary }, { dictionary: TEXT }, {}].map((options) => failureOf(() => summary(zlib.inflateSync(packed, options))))];
  }];
  for (const format of ["gzip", "deflate", "deflate-raw"]) {
    yield [`web ${format}`, async () => summary(await through(await through(TEXT, new CompressionStream(format)), new DecompressionStream(format)))];
  }
  yield ["web errors", () => through(zlib.gzipSync(TEXT).subarray(0, -1), new DecompressionStream("gzip")).then(summary, () => "rejected")];
}

/** Node.js 20 lacks these. */
export function* newFormats() {
  yield ["zstd", async () => zlib.zstdDecompressSync(await promisify(zlib.zstdCompress)(TEXT)).equals(TEXT)];
  yield ["brotli", async () => (await through(zlib.brotliCompressSync(TEXT, FAST), new DecompressionStream("brotli"))).equals(TEXT)];
}
