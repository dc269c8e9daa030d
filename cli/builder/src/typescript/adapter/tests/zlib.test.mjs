// Compares `node:zlib` with that of Node.js. To fuzz, set EUSTON_ZLIB_ROUNDS and EUSTON_SEED.

import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { promisify } from "node:util";
import native from "node:zlib";
import { loadWith } from "./components.mjs";

const { default: own } = await loadWith(`export { default } from "./node/zlib.ts";`, "compression");
const ROUNDS = Number(process.env.EUSTON_ZLIB_ROUNDS ?? 150);
const { constants } = own;
const PAIRS = [["gzip", "gunzip"], ["gzip", "unzip"], ["deflate", "inflate"], ["deflateRaw", "inflateRaw"], ["brotliCompress", "brotliDecompress"], ["zstdCompress", "zstdDecompress"]];

let state = Number(process.env.EUSTON_SEED ?? 1);
const below = (limit) => (state = (state * 48_271) % 2_147_483_647) % limit;
const pick = (items) => items[below(items.length)];
const NOISE = Buffer.from(Uint8Array.from({ length: 140_000 }, () => below(256)).buffer);
const TEXT = Buffer.from(JSON.stringify(Array.from({ length: 6000 }, (_, id) => ({ id, name: `item ${below(500)}` }))));
/** The sizes are around those of one step. */
const sample = () => pick([NOISE, TEXT, Buffer.alloc(140_000)]).subarray(0, pick([0, 1, 900, 16_384, 65_536, 65_537, 131_072, 140_000]));
/** Node.js 20 has no Zstandard. */
const peer = (name) => (native[name] ? native : own);
const create = (zlib, name, options) => zlib[`create${name[0].toUpperCase()}${name.slice(1)}`](options);

function optionsFor(name) {
  if (name === "brotliCompress") return { params: { [constants.BROTLI_PARAM_QUALITY]: below(10) } };
  if (name === "zstdCompress") return { params: { [constants.ZSTD_c_compressionLevel]: below(12) - 2, [constants.ZSTD_c_checksumFlag]: below(2) } };
  return { level: below(10), strategy: below(5), memLevel: 1 + below(9), windowBits: 9 + below(7), dictionary: name !== "gzip" && below(2) ? TEXT.subarray(0, 300) : undefined };
}

/** The data in random writes, with a flush after some. */
function throughStream(stream, data) {
  for (let at = 0; at < data.length; ) {
    stream.write(data.subarray(at, (at += 1 + below(data.length))));
    if (below(2)) stream.flush();
  }
  return buffer(stream.end());
}

function outcome(call) {
  try {
    return call();
  } catch (error) {
    // A trap would end the application.
    if (error instanceof WebAssembly.RuntimeError) throw error;
    return error.code;
  }
}

test("each side reads what the other writes, at once and in streams", async () => {
  for (let round = 0; round < ROUNDS; round++) {
    const [[pack, unpack], data] = [pick(PAIRS), sample()];
    const [writer, reader] = below(2) ? [own, peer(pack)] : [peer(pack), own];
    const run = (zlib, name, input, options) => pick([() => zlib[`${name}Sync`](input, options), () => promisify(zlib[name])(input, options), () => throughStream(create(zlib, name, options), input)])();
    const options = { ...optionsFor(pack), chunkSize: pick([1024, 16_384, 100_000]) };
    const packed = await run(writer, pack, data, options);
    assert.ok(data.equals(await run(reader, unpack, packed, { dictionary: options.dictionary, chunkSize: options.chunkSize })), `round ${round}: ${pack} of ${data.length} bytes`);
  }
});

test("damaged input has the result or the error code that it has in Node.js", () => {
  const seeds = PAIRS.map(([pack, unpack]) => [`${unpack}Sync`, peer(pack)[`${pack}Sync`](TEXT.subarray(0, 400))]);
  for (let round = 0; round < ROUNDS * 10; round++) {
    const [name, seed] = pick(seeds);
    const bytes = Buffer.concat([seed, pick([Buffer.alloc(0), Buffer.alloc(3), seed])]).subarray(0, below(4) ? undefined : below(seed.length));
    for (let edits = below(3); edits > 0 && bytes.length > 0; edits--) bytes[below(bytes.length)] = below(256);
    const actual = outcome(() => own[name](bytes));
    // Node.js's releases differ in what they report for Brotli, and in what they accept for Zstandard.
    const shown = (result) => (typeof result === "string" && name.startsWith("brotli") ? "error" : result);
    if (!name.startsWith("zstd")) assert.deepEqual(shown(actual), shown(outcome(() => native[name](bytes))), `${name} of ${bytes.toString("hex")}`);
  }
});

test("Zstandard reads every frame, and refuses an incomplete one", () => {
  const frame = own.zstdCompressSync(TEXT);
  assert.ok(own.zstdDecompressSync(Buffer.concat([frame, frame])).equals(Buffer.concat([TEXT, TEXT])));
  assert.deepEqual([frame.subarray(0, -1), "no frame"].map((bytes) => outcome(() => own.zstdDecompressSync(bytes))), ["Z_BUF_ERROR", "ZSTD_error_prefix_unknown"]);
  assert.equal(frame.readUInt32LE(5), TEXT.length, "the header has the size");
});

test("a stream expands its input only as far as it is read", async () => {
  const stream = Readable.from([native.gzipSync(Buffer.alloc(20e6))]).pipe(own.createGunzip());
  for (let turns = 0; turns < 200; turns++) await new Promise(setImmediate);
  assert.ok(stream.readableLength > 0 && stream.readableLength < 200_000, `${stream.readableLength}`);
  stream.destroy();
});

test("crc32 continues a value", () => {
  assert.equal(own.crc32(NOISE, own.crc32("é")), native.crc32(NOISE, native.crc32("é")));
});
