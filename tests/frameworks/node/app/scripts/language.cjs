// Probes for builtins.cjs: contexts of node:vm, and the globals in which engines differ.

const { text } = require("node:stream/consumers");
const vm = require("node:vm");

function nameOf(action) {
  try {
    return action();
  } catch (error) {
    return error.code ?? error.name;
  }
}

module.exports = {
  context() {
    const context = vm.createContext({ count: 1 });
    const scripts = [
      "var count = count + 1, other; made = 3; function twice() { return 2 * count } twice()",
      "let { a, b: [c] } = { a: 1, b: [2] }; const fixed = 4; class Shape {}",
      "a++; count = 5; [a, c, twice(), typeof Shape, this.count, globalThis.a, globalThis === this].join()",
      "fixed = 5",
      "let a",
      "unknown",
      "[typeof unknown, typeof process, typeof require, typeof setTimeout, 'Buffer' in globalThis, typeof JSON].join()",
      "// A comment.\n'use strict'; var count; count++; function strict() { return this } strict()",
      "'use strict'; undeclared = 1",
      "for (key in { last: 1 }); delete made",
      "(function () { late = count })",
      "(",
    ];
    const results = scripts.map((code) => nameOf(() => vm.runInContext(code, context)));
    return [results.map((result) => (typeof result === "function" ? result() : result)), Object.entries(context).map(([name, value]) => `${name} ${value?.name ?? value}`).sort(), "late" in globalThis];
  },
  newContexts() {
    const [script, first, second] = [new vm.Script("globalThis.seen = (globalThis.seen ?? 0) + 1"), {}, { seen: 5 }];
    const refused = ["eval('1')", "new Function('1')"].map((code) => nameOf(() => vm.runInNewContext(code, {}, { contextCodeGeneration: { strings: false } })));
    const added = vm.compileFunction("return seen + more", ["more"], { parsingContext: vm.createContext(second) });
    return [[first, second, first].map((one) => script.runInNewContext(one)), vm.isContext(first), refused, added(1), nameOf(() => vm.runInContext("1", {}))];
  },
  dates() {
    const texts = ["Jan 2024", "5 March 99 1:02 pm EST", "2024-1-5", "12/25/2024 10:00 GMT+0130", "Tue, 02 Jan 2024 03:04:05 GMT", "2024-02-31T00:00:00.000Z", "2024-01-02 03:04:05+02", "Jan", "13/13/2024"];
    class Later extends Date {}
    return [texts.map((one) => [new Date(one), Date.parse(one)]), new Later("Jan 2024") instanceof Later, new Date(0).constructor === Date, Date.name, Date.length, typeof Date(), new Date(2024, 1), new Date(undefined)];
  },
  errors() {
    const made = () => [new Error("a", { cause: 1 }), Object.assign(new TypeError("b"), { code: "B" }), new (class extends Error {})()];
    const copy = Object.defineProperties({}, Object.getOwnPropertyDescriptors(made()[0]));
    const logged = made().map((error) => JSON.parse(JSON.stringify(error, Object.getOwnPropertyNames(error))).stack.split("\n")[0]);
    return [made().map((error) => Reflect.ownKeys(error)), Object.getOwnPropertyNames(copy), logged];
  },
  receivers() {
    return [new FormData(), new Headers(), new URLSearchParams()].map((list) => {
      const seen = [];
      list.append("a", "b");
      list.forEach(function (value, name, own) {
        this.push(value, name, own === list);
      }, seen);
      return seen;
    });
  },
  dataUrls: () => Promise.all(["data:,Zo%C3%AB#a", "data:Text/HTML; charset=utf-8;base64,PGI+", "data:;base64,*", "data:a"].map((url) => fetch(url).then(async (response) => [response.status, response.headers.get("content-type"), await response.text()], String))),
  async webStreams() {
    const rest = ReadableStream.from(["a", "b"]);
    await rest.values({ preventCancel: true }).return();
    return [await text(ReadableStream.from(["\ud83d", "\ude00"]).pipeThrough(new TextEncoderStream())), await text(rest), new WritableStream().getWriter() instanceof WritableStreamDefaultWriter, TransformStreamDefaultController.name];
  },
  async byteStreams() {
    const { isDisturbed } = require("node:stream");
    const branches = new ReadableStream({ type: "bytes", start: (queue) => (queue.enqueue(new TextEncoder().encode("ab")), queue.close()) }).tee();
    return [isDisturbed(branches[0]), await Promise.all(branches.map((branch) => text(branch))), isDisturbed(branches[0])];
  },
  evaluatedPatterns() {
    const code = String.raw`[/^\p{Lu}[a\p{Ll}/]+$/u.test("Ëa/ë"), [/\P{Ll}/u][0].test("ë"), "\\p{Lu}", typeof code].join()`;
    // oxlint-disable-next-line no-eval
    return [eval(code), vm.runInNewContext(code)];
  },
  hiddenImport: async () => (await new Function("name", "return import(name)")("node:path")).sep,
};
