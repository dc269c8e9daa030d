// Prints a line for each probe of Node.js's modules. A pod must print the same.

const assert = require("node:assert");
const cluster = require("node:cluster");
const events = require("node:events");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const stream = require("node:stream");
const { text } = require("node:stream/consumers");
const { setTimeout: sleep } = require("node:timers/promises");
const util = require("node:util");
const zlib = require("node:zlib");

const home = process.cwd();
const scratch = fs.mkdtempSync(path.join(os.tmpdir(), "builtins-"));

function codeOf(action) {
  try {
    return action();
  } catch (error) {
    return error.code;
  }
}

const PROBES = {
  ...require("./chunks.cjs"),
  ...require("./files.cjs"),
  ...require("./language.cjs"),
  cluster: () => [cluster.isPrimary, cluster.isMaster, cluster.isWorker, cluster.worker],
  os: () => [os.arch() === process.arch, os.totalmem() > os.freemem(), os.freemem() > 0, os.uptime() > 0, os.networkInterfaces().lo[0].cidr],
  memory() {
    const before = process.memoryUsage().heapUsed;
    const kept = Array.from({ length: 300_000 }, (_, index) => ({ index }));
    const { heapUsed, heapTotal } = process.memoryUsage();
    return [heapUsed > before + 10 * kept.length, heapUsed < heapTotal, require("node:v8").getHeapStatistics().used_heap_size > before];
  },
  async time() {
    const [delay, start] = [require("node:perf_hooks").monitorEventLoopDelay(), performance.eventLoopUtilization()];
    delay.enable();
    while (delay.count < 3 || performance.eventLoopUtilization(start).idle === 0) await sleep(20);
    performance.mark("a", { startTime: 1 });
    return [delay.disable(), delay.mean > 1e6, process.cpuUsage().user > 0, performance.measure("b", { start: "a", end: 4 }).duration, performance.timeOrigin > 1e12];
  },
  async descriptors() {
    const fd = fs.openSync("a", "w+");
    const counts = [fs.writeSync(fd, "Zoë"), fs.writeSync(fd, Buffer.from("abc"), 1), fs.writeSync(fd, "z", 0), fs.fstatSync(fd).size, fs.closeSync(fd), codeOf(() => fs.readSync(fd, Buffer.alloc(1)))];
    const file = await fs.promises.open("a", "a+");
    await file.appendFile("!");
    return [counts, (await file.read(Buffer.alloc(3), 1, 2, 4)).buffer, await text(file.createReadStream({ start: 1, end: 3 })), fs.readFileSync("a", "utf8")];
  },
  async directories() {
    const first = fs.mkdirSync("b/c", { recursive: true });
    await stream.promises.pipeline(new Blob(["web"]).stream(), fs.createWriteStream("b/c/d"));
    fs.cpSync("b", "e", { recursive: true });
    fs.symlinkSync("e/c", "link");
    fs.utimesSync("link/d", 1, 2.5);
    const errors = [() => fs.readFileSync("b"), () => fs.rmSync("b"), () => fs.copyFileSync("a", "b/c/d", 1), () => fs.mkdirSync("a", { recursive: true }), () => fs.statSync(), () => fs.statSync("")];
    return [path.basename(first), fs.readdirSync("e", { recursive: true }), path.relative(".", fs.realpathSync("link/d")), fs.lstatSync("link").isSymbolicLink(), fs.statSync("e/c/d").mtime, errors.map(codeOf)];
  },
  packages: () => [path.relative(home, require.resolve("semver")), fs.existsSync(`${home}/node_modules/semver/range.bnf`), ["major", "minor"].map((name) => require(`semver/functions/${name}`)("1.2.3"))],
  util: () => [util.parseArgs({ args: ["-a"], strict: false }), util.types.isStringObject("a"), util.types.isUint8Array(Buffer.of()), util.isDeepStrictEqual(new Set([1]), new Set([2])), path.win32.join("a", "b")],
  assert: () => [[new Map([[1, 2]]), new Map()], [{ a: undefined }, {}], [{ a: 1, b: 2 }, { b: 2, a: 1 }]].map((pair) => codeOf(() => assert.deepStrictEqual(...pair))),
  async events() {
    const emitter = new events({ captureRejections: true }).on("a", () => Promise.reject("captured"));
    const [monitored, iterator] = [new Promise((done) => emitter.on(events.errorMonitor, done)), events.on(emitter, "a")];
    emitter.emit("a", 1);
    return [await iterator.next(), await iterator.next().catch(String), await monitored, await events.once(emitter, "b", { signal: AbortSignal.abort() }).catch(({ code }) => code)];
  },
  async channel() {
    const { port1, port2 } = new MessageChannel();
    port1.postMessage(new Map([[1, 2]]));
    return [(await new Promise((done) => (port2.onmessage = done))).data, port1.close()];
  },
  async pipes() {
    const results = [];
    for (const when of ["never", "before", "during"]) {
      const [controller, seen] = [new AbortController(), []];
      const options = { signal: controller.signal };
      const source = new ReadableStream({ start: (queue) => (queue.enqueue("a"), when === "never" && queue.close()), cancel: (reason) => seen.push(`cancel ${reason}`) });
      const write = (chunk) => (seen.push(chunk), when === "during" && setImmediate(() => controller.abort(when)));
      const sink = new WritableStream({ write, close: () => seen.push("close"), abort: (reason) => seen.push(`abort ${reason}`) });
      if (when === "before") controller.abort(when);
      const piped = when === "never" ? source.pipeThrough(new TransformStream(), options) : source;
      results.push([await piped.pipeTo(sink, options).catch(String), seen.sort(), piped.locked, sink.locked]);
    }
    return results;
  },
  refused: () => events.once(require("node:net").connect(1, "127.0.0.1"), "connect").catch(({ code, errno }) => [code, errno]),
  buffer() {
    const [bytes, plain] = [Buffer.alloc(4), new Uint8Array(2)];
    return [bytes.write("aëë"), bytes, bytes.copy(plain), bytes.subarray(0, 2).equals(plain), ["YQ", "YQ==x", "-_-_"].map((one) => Buffer.from(one, "base64")), Buffer.from("61zz", "hex")];
  },
  encodings() {
    const wide = Buffer.from("ab\u6100ab", "utf16le");
    return [Buffer.from("611z", "hex"), Buffer.alloc(2).write("61", 0, 0, "hex"), wide.lastIndexOf("b", "utf16le"), wide.indexOf("\u6200", "utf16le"), wide.copy(Buffer.alloc(1), 0, wide.length, 99)];
  },
  zlib() {
    const packed = zlib.gzipSync("a".repeat(100));
    const damaged = Buffer.from(packed).fill(0, packed.length - 8, packed.length - 4);
    return [codeOf(() => zlib.gunzipSync(packed, { maxOutputLength: 99 })), zlib.deflateRawSync("aaaaaaaa", { level: 0 }).length, [damaged, packed.subarray(0, 12)].map((one) => codeOf(() => zlib.gunzipSync(one)))];
  },
  unusedWasm: () => void WebAssembly.compile(Buffer.from("\0asm\x01\0\0\0")).then(WebAssembly.instantiate),
  server: () => ["http", "https"].map((name) => require("node:http").createServer() instanceof require(name).Server),
  destroyed: () => new Promise((done) => {
    const duplex = new stream.PassThrough();
    duplex.cork();
    duplex.write("a", ({ code }) => done(code));
    duplex.destroy();
  }),
  tracing: () => new Promise((asyncEnd) => {
    const channel = require("node:diagnostics_channel").tracingChannel("probe");
    channel.subscribe({ asyncEnd });
    channel.traceCallback(setImmediate, 0, {}, undefined, () => {}, null, "result");
  }),
  operators: () => stream.Readable.from([1, 2]).map((one) => one * 2).toArray(),
  console: () => void (console.group("group"), console.table([{ a: 1 }]), console.count(), console.groupEnd()),
  patterns: () => ["\\p{Lu}", String.raw`[^\P{Ll}a]`, "\\[\\p{Emoji_Presentation}"].map((source) => "aË ë[😀".match(new RegExp(source, "gu"))),
  code: () => [require("node:vm").runInThisContext("1 + 1"), new RegExp("^\\p{Lu}/$", "u").test("Ë/")],
};

(async () => {
  process.chdir(scratch);
  for (const [name, probe] of Object.entries(PROBES)) console.log(name, util.inspect(await probe(), { depth: 5, breakLength: Infinity }));
  fs.rmSync(scratch, { recursive: true });
})();
