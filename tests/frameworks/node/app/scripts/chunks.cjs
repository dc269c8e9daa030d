// Probes for builtins.cjs: text must not depend on where a stream's chunks end.

const readline = require("node:readline");
const { Readable } = require("node:stream");
const { StringDecoder } = require("node:string_decoder");

const TEXT = "\uFEFFaë€😀\r\n\uFEFF😀\rb\n";
const ENCODINGS = ["utf8", "utf16le", "latin1", "hex", "base64", "base64url"];

async function collect(source) {
  const items = [];
  for await (const item of source) items.push(item);
  return items;
}

/** The distinct results for several sizes of chunks. */
async function resultsOf(whole, read) {
  const results = new Set();
  for (const size of [1, 2, 3, 5, 100]) results.add(await read(Array.from({ length: Math.ceil(whole.length / size) }, (_, index) => whole.slice(index * size, (index + 1) * size))));
  return [...results];
}

const through = (chunks, transform) => collect(ReadableStream.from(chunks).pipeThrough(transform));
const bytesFor = (encoding) => new Uint8Array([...Buffer.from(TEXT, encoding.includes("16") ? "utf16le" : "utf8"), 0xf0, 0x9f]);

module.exports = {
  encoderStream: () => resultsOf(`${TEXT}\ud83d`, async (chunks) => Buffer.concat(await through(chunks, new TextEncoderStream())).toString("hex")),
  decoderStream: () => Promise.all(["utf-8", "utf-16le"].map((label) => resultsOf(bytesFor(label).slice(label === "utf-8" ? 3 : 2), async (chunks) => (await through(chunks, new TextDecoderStream(label))).join("")))),
  decoderReuse() {
    const decoder = new TextDecoder();
    return [[0xe2, 0x82], [0xac], [0xef, 0xbb, 0xbf, 97], [0xef, 0xbb, 0xbf, 97], []].map((bytes) => decoder.decode(new Uint8Array(bytes)));
  },
  stringDecoder: () => Promise.all(ENCODINGS.map((name) => resultsOf(bytesFor(name), (chunks) => {
    const decoder = new StringDecoder(name);
    return chunks.map((chunk) => decoder.write(chunk)).join("") + decoder.end();
  }))),
  setEncoding: () => Promise.all(ENCODINGS.map((name) => resultsOf(bytesFor(name), async (chunks) => (await collect(Readable.from(chunks, { objectMode: false }).setEncoding(name))).join("")))),
  lines: () => resultsOf(Buffer.from(TEXT), async (chunks) => (await collect(readline.createInterface({ input: Readable.from(chunks), crlfDelay: Infinity }))).join("|")),
  body: () => resultsOf(bytesFor("utf8"), (chunks) => new Response(ReadableStream.from(chunks)).text()),
  async iteration() {
    const [kept, reasons] = [ReadableStream.from([1, 2, 3]), []];
    for await (const _ of kept.values({ preventCancel: true })) break;
    await new ReadableStream({ cancel: (reason) => reasons.push(reason) }).values().return("unread");
    const failed = new ReadableStream({ pull: (queue) => queue.error("failed") });
    return [await collect(kept), reasons, await collect(failed).catch(String), failed.locked];
  },
};
