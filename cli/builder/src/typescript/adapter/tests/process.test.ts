// The parts of a process's runtime that need no host, against Node.js and a shell. SEED and ROUNDS make longer runs.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import net from "node:net";
import { test } from "node:test";
import tls from "node:tls";
import initSqlJs from "sql.js";
import { ScanBudget } from "../node/fs/scan-budget.ts";
import { interpret, splitWords } from "../process/command.ts";
import { Deadlines } from "../process/deadlines.ts";
import { formatHeaders } from "../process/headers.ts";
import { isIP } from "../process/network/addresses.ts";
import { checkServerIdentity, describeCertificate } from "../process/network/certificate.ts";
import { permitsAllSuites, TLS12_SUITES, TLS13_SUITES, UNUSED_KEYWORDS } from "../process/network/ciphers.ts";
import { searchParamsOf } from "../process/search-params.ts";
import { adviceFor } from "../process/sqlite/advice.ts";
import { parseStatements } from "../process/sqlite/text.ts";
import { fuzz, parseHttp, TARGETS } from "./fuzz.ts";

const ROUNDS = Number(process.env.ROUNDS ?? 3000);
let state = Number(process.env.SEED ?? 1);
const random = (bound: number): number => (state = (state * 48_271) % 2_147_483_647) % bound;
const pick = <T>(items: readonly T[]): T => items[random(items.length)];
const text = (parts: string[], length: number): string => Array.from({ length: random(length + 1) }, () => pick(parts)).join("");

test("the first deadline is the earliest", () => {
  const [heap, entries] = [new Deadlines(), Array.from({ length: 40 }, () => ({ due: 0, sequence: 0, position: -1 }))];
  let model: typeof entries = [];
  for (let round = 0; round < ROUNDS; round++) {
    const entry = (random(3) === 0 && model[0]) || pick(entries);
    model = model.filter((other) => other !== entry);
    if (random(3) === 0) heap.delete(entry);
    else {
      heap.set(entry, random(20));
      model.push(entry);
    }
    assert.equal(heap.first, model.sort((a, b) => a.due - b.due)[0]);
  }
});

test("the watchers of files pause by the time that they take together", () => {
  const [budget, watchers] = [new ScanBudget(), Array.from({ length: 40 }, () => ({}))];
  const round = (duration: number): number[] => watchers.map((watcher) => budget.pauseAfter(watcher, duration));
  assert.equal(round(0.5)[0], 200);
  assert.deepEqual(new Set(round(0.5)), new Set([1000]));
  assert.equal(round(10).at(-1), 5000);
  for (const watcher of watchers.slice(1)) budget.release(watcher);
  assert.equal(budget.pauseAfter(watchers[0], 0.5), 200);
});

test("a URL's parameters equal those of Node.js", () => {
  const parts = ["a", "b", "=", "&", "+", " ", "%", "%2", "%41", "%C3", "%AB", "%ff", "ë", "\ud800", "'", "~", "*", "?"];
  for (let round = 0; round < ROUNDS; round++) {
    const [own, native] = [new URL("http://a"), new URL("http://a")];
    const params = searchParamsOf(own);
    own.search = native.search = text(parts, 12);
    for (let step = 0; step < 4; step++) {
      const [method, name, value] = [pick(["append", "set", "delete", "get", "getAll", "has", "sort"] as const), text(parts, 1), text(parts, 2)];
      assert.deepEqual([params[method](name, value), [...params], own.href], [native.searchParams[method](name, value), [...native.searchParams], native.href]);
    }
  }
});

test("addresses and names are judged as in Node.js", () => {
  for (let round = 0; round < ROUNDS; round++) {
    const address = text(["1", "0", "256", "f", ":", "::", ".", "1.2.3.4", "a:b:c:", "%e"], 5);
    assert.equal(isIP(address), net.isIP(address), address);
    const name = (first: string[]): string => pick(first) + text([".a", ".B"], 2) + pick(["", "."]);
    const host = pick([name(["a", "b"]), "1.2.3.4"]);
    const cert = { subject: { CN: name(["a", "*"]) }, subjectaltname: pick([undefined, "IP Address:1.2.3.4", "DNS:1.2.3.4", `DNS:${name(["A", "*", "a.*"])}, DNS:b.b`]) };
    assert.equal(!checkServerIdentity(host, cert), !tls.checkServerIdentity(host, cert as never), JSON.stringify([host, cert]));
  }
});

test("a list of ciphers is accepted only if OpenSSL finds all of the host's suites in it", () => {
  const common = ["DEFAULT:!aNULL:!eNULL:!LOW:!EXPORT:!SSLv2:!MD5", `HIGH:!${UNUSED_KEYWORDS.join(":!")}`, [...TLS13_SUITES, ...TLS12_SUITES].join(":")];
  for (const list of common) assert.ok(permitsAllSuites(list), list);
  for (const list of ["a", "HIGH:!AES128", "HIGH:@SECLEVEL=4", `HIGH:${TLS13_SUITES[1]}`, TLS12_SUITES[0], 1]) assert.ok(!permitsAllSuites(list), String(list));
  const terms = ["DEFAULT", "ALL", "HIGH", "RSA", "+AES", "ECDHE+AESGCM", "!aRSA", "-CHACHA20", "!SHA384", "!SHA", "-kRSA", "@STRENGTH", TLS12_SUITES[0]];
  const lists = Array.from({ length: ROUNDS / 30 }, () => Array.from({ length: 1 + random(3) }, () => pick(terms)).join(":"));
  for (const list of [...common, ...lists.filter(permitsAllSuites)]) {
    const found = execFileSync("openssl", ["ciphers", "--", list], { encoding: "utf8" }).trim().split(":");
    assert.deepEqual(TLS12_SUITES.filter((suite) => !found.includes(suite)), [], list);
  }
});

test("the certificates of public authorities are described as in Node.js", () => {
  for (const pem of tls.rootCertificates) {
    const expected = new X509Certificate(pem).toLegacyObject();
    const actual = describeCertificate(expected.raw);
    for (const field of ["valid_from", "valid_to", "fingerprint256", "pubkey"] as const) assert.deepEqual(actual[field], expected[field]);
    assert.equal(actual.subject.CN, expected.subject.CN);
  }
});

const receive = (wire: string): ReturnType<typeof parseHttp> => parseHttp("RESPONSE", Buffer.from(wire, "latin1"), 1 + random(40));

test("a response is read in any parts, and a damaged one is an error", () => {
  for (let round = 0; round < ROUNDS / 10; round++) {
    const chunks = Array.from({ length: random(4) }, () => `a${text(["b", "\r\n", "0", "\xff"], 20)}`);
    const chunked = `Transfer-Encoding: chunked\r\n\r\n${chunks.map((one) => `${one.length.toString(16)}${pick(["", ";a=b"])}\r\n${one}\r\n`).join("")}0\r\n${pick(["", "a: b\r\n"])}\r\n`;
    const wire = `HTTP/1.1 201 Created\r\nName:  Zoë \r\n${pick([chunked, `content-length: ${chunks.join("").length}\r\n\r\n${chunks.join("")}`])}`;
    const message = [201, ["Name", "Zoë"], chunks.join("")];
    assert.deepEqual(receive(`HTTP/1.1 100 Continue\r\n\r\n${wire}${wire}`), { messages: [[100, [], ""], message, message], isDamaged: false });
    const at = 1 + random(wire.length - 1);
    assert.deepEqual(receive(wire.slice(0, at)), { messages: [], isDamaged: true });
    receive(wire.slice(0, at) + String.fromCharCode(random(256)) + wire.slice(at + 1));
  }
  const chunked = "transfer-encoding: chunked";
  for (const rest of ["content-length: 1\r\ncontent-length: 2", "content-length: -1", `content-length: 1\r\n${chunked}`, `${chunked}\r\n\r\nx`, "a : b", "a: b\n", `a: ${"b".repeat(17_000)}`]) {
    assert.deepEqual(receive(`HTTP/1.1 200 OK\r\n${rest}\r\n\r\n0\r\n\r\n`), { messages: [], isDamaged: true }, rest);
  }
});

test("a header cannot add another", () => {
  for (const header of [["a", "b\nc:d"], ["a:b\nc", "d"], ["a", "b\n"]]) assert.throws(() => formatHeaders([header as never]), TypeError);
});

test("a script is split as by a shell, or refused", () => {
  const scripts = Array.from({ length: 2000 }, () => text(["a", "a", " ", " ", "'", "'", '"', '"', "=", "$", "\\", "*", "#", "~"], 8)).filter(splitWords);
  const input = scripts.map((script) => `printf '[%s]' first ${script}; echo\n`).join("");
  assert.equal(execFileSync("sh", { input, encoding: "utf8" }), scripts.map((script) => `[${["first", ...(splitWords(script) ?? [])].join("][")}]\n`).join(""));
});

test("a command that would run only in part is refused", () => {
  const project = { entry: "a.js", bins: {}, scripts: { two: "node a.js && node a.js", loop: "npm run loop", seed: "a.js", preseed: "a.js" }, find: (path: string) => path };
  for (const [line, message] of Object.entries({ "npm run two": /needs a shell/, "npm run loop": /needs a shell/, "npm run seed": /preseed/, "node --permission a.js": /not supported/, node: /no REPL/ })) {
    assert.throws(() => interpret(line.split(" "), project), message);
  }
});

test("a loader of .env files is skipped with a warning", () => {
  const warnings: string[] = [];
  const project = { entry: "", bins: {}, scripts: { orm: "env-cmd -- ts-node -r tsconfig-paths/register a.js" }, find: (path: string) => path, warn: (line: string) => warnings.push(line) };
  const lines = ["npm run orm -- -f", "env-cmd -f .env.a --silent node a.js -f", "dotenv -e .env -c -- tsx a.js -f", "dotenvx run --env-file=.env -- node a.js -f"];
  for (const line of lines) {
    const { program, args, preloads } = interpret(line.split(" "), project);
    assert.deepEqual([program, args, preloads], [{ id: "a.js" }, ["-f"], []], line);
  }
  assert.deepEqual(warnings, ["env-cmd", "env-cmd", "dotenv", "dotenvx"].map((name) => `${name} has no effect: the deployment sets the variables`));
  assert.throws(() => interpret("dotenv -v A=b -- node a.js".split(" "), project), /-v is not supported/);
  assert.throws(() => interpret(["env-cmd", "--"], project), /name a command/);
});

test("a script starts in the package that its manager's option names", () => {
  const members = [{ directory: "apps/api", scripts: { start: "node a.js -w", again: "npm start" }, packageVariables: { npm_package_name: "@shop/api" } }];
  const project = { entry: "apps/api/a.js", bins: {}, scripts: { start: "npm run again -w apps/api" }, members, find: (path: string) => path };
  for (const line of ["npm start", "npm start -w @shop/api", "npm --workspace=./apps/api/ run start", "npm --prefix apps/api start", "pnpm --filter @shop/api start", "pnpm run -C apps/api start", "yarn workspace @shop/api start"]) {
    const { program, args, directory } = interpret(line.split(" "), project);
    assert.deepEqual([program, args, directory], [{ id: "apps/api/a.js" }, ["-w"], "apps/api"], line);
  }
  assert.deepEqual([[], ["node", "apps/api/a.js"]].map((args) => interpret(args, project).directory), [undefined, "."]);
  assert.throws(() => interpret(["npm", "start", "-w", "web"], project), /no package "web"/);
});

test("only the entry gets the variables of the start script", () => {
  const project = { entry: "a.js", entryDefaults: { npm_package_version: "1" }, bins: {}, scripts: {}, find: (path: string) => path };
  assert.deepEqual([[], ["--port", "80"], ["node", "seed.js"]].map((args) => interpret(args, project).defaults), [project.entryDefaults, project.entryDefaults, undefined]);
});

test("statements and parameters are found as by SQLite", async () => {
  const db = new (await initSqlJs()).Database().run("CREATE TABLE t (a)");
  const terms = [",?", ",?2", ",:a", ",@a", ",$é", ",';?'''", ',1 AS "?;"', ",1 AS [;:b]", ",1 AS a$b", "/* ;? */", "--;?\n"];
  for (let round = 0; round < ROUNDS / 10; round++) {
    const texts = Array.from({ length: random(4) }, () => pick([`SELECT 1${text(terms, 5)},2`, "create trigger x after insert on t begin select case when 1 then 2 end; select 1; end"]));
    const statements = parseStatements(texts.join(pick([";", "; ;\n"])));
    assert.deepEqual(statements.map((one) => one.text), texts);
    for (const { text: sql, parameters } of statements) {
      db.prepare(sql, parameters).free();
      assert.throws(() => db.prepare(sql, [...parameters, ""]), /out of range/, sql);
    }
  }
});

test("the fuzz target accepts mutations of its seeds", async () => {
  for (let round = 0; round < ROUNDS; round++) {
    const index = random(TARGETS.length);
    const bytes = [...Buffer.from(TARGETS[index][0])];
    for (let edits = random(4); edits > 0; edits--) bytes.splice(random(bytes.length), random(3), pick([random(256), pick(bytes)]));
    await fuzz(Buffer.from([index, ...bytes]));
  }
});

test("the advice for a SQLite file has an unused label", () => {
  const labels = [[], ["default"], ["default", "db3"]].map((used) => /"a.db" = "(\w+)"/.exec(adviceFor("a.db", used))?.[1]);
  assert.deepEqual(labels, ["default", "db2", "db4"]);
});
