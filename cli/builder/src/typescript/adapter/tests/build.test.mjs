// The build's steps before the engine runs.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, realpathSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, relative } from "node:path";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { parseSync } from "oxc-parser";
import rewritePattern from "regexpu-core";
import { packageLoaders } from "../build/handler/bundle.mjs";
import { packageFiles } from "../build/files.mjs";
import { ADAPTER } from "../build/install.mjs";
import { rewrite } from "../build/handler/rewrite.mjs";
import { LISTING, Listing } from "../build/listing.mjs";
import { sectionsOf } from "../build/nest.mjs";
import { layoutOf } from "../build/packages/workspace.mjs";
import { BundledServer } from "../build/process/bundled.mjs";
import { Graph } from "../build/process/graph.mjs";
import { chooseLibraries } from "../build/process/libraries.mjs";
import { plan } from "../build/process/plan.mjs";

function project(context, files) {
  const directory = mkdtempSync(join(tmpdir(), "euston-typescript-"));
  context.after(() => rmSync(directory, { recursive: true }));
  for (const [path, text] of Object.entries({ [LISTING]: JSON.stringify({ files: Object.keys(files).filter((name) => !name.includes("node_modules/")) }), ...files })) {
    if (text === undefined) continue;
    mkdirSync(dirname(join(directory, path)), { recursive: true });
    writeFileSync(join(directory, path), text);
  }
  return directory;
}

for (const [files, expected, mode = "handler"] of [
  [{}, /^error: the entry file app.ts does not exist/],
  [{ "app.ts": "\nconst a: = 1;" }, /^error: app.ts:2: /],
  [{ "app.ts": '\nimport "missing";' }, /^error: app.ts:2: Could not resolve "missing"/],
  [{ "app.ts": 'import "mongoose";' }, /^error: app.ts:1: mongoose needs TCP sockets/],
  [{ "app.ts": 'import "fast";', "node_modules/fast/index.js": "", "node_modules/fast/binding.gyp": "" }, /^error: app.ts:1: fast is native code/],
  [{ "app.ts": 'import "./fast.node";', "fast.node": "" }, /^error: app.ts:1: fast.node is compiled code/],
  [{ "app.ts": 'import "spin:redis/redis@3.0.0";' }, /^error: .* "package spin:redis@3.0.0;" into wit\//],
  [{ "app.ts": "", "package.json": "{" }, /^error: package.json is not valid JSON/],
  [{ "app.ts": 'import "./b";', "b.js": "\nlet a, a;" }, /^error: b.js:2: /, "process"],
  [{ "app.ts": 'type A = 1;\nimport "missing";' }, /^error: app.ts:2: Cannot find module 'missing'/, "process"],
  [{ "app.ts": 'import { a } from "./b.js"; a();', "b.ts": "export const b = 1;" }, /^error: app.ts:1: .\/b.js has no export named a/, "process"],
  [{ "app.ts": "", [LISTING]: undefined }, /^error: .euston\/files.json does not exist/],
  [{ "app.ts": "", [LISTING]: "{}" }, /^error: .euston\/files.json is not valid/],
]) {
  test(`the build fails with ${expected}`, (context) => {
    const { status, stderr } = spawnSync(process.execPath, [join(ADAPTER, "build.mjs"), "app.ts"], { cwd: project(context, files), env: { ...process.env, EUSTON_MODE: mode }, encoding: "utf8", timeout: 120_000 });
    assert.match(stderr, expected);
    assert.equal(status, 1);
  });
}

test("the image gets no secrets, databases, packages or links from a package", (context) => {
  const kept = [".well-known/a", "my-journal/env.js", "public/clock.json", "views/a.ejs"];
  const left = [".env", "prod.env", "env.json", "public/.git/HEAD", "node_modules/a/b.js", "package-lock.json", "app.db-wal", "venv/pyvenv.cfg"];
  const files = Object.fromEntries([...kept, ...left].map((path) => [path, "text"]));
  const directory = project(context, { ...files, data: "SQLite format 3\0", "tls.pem": "-----BEGIN EC PRIVATE KEY-----" });
  symlinkSync(".env", join(directory, "link"));
  assert.deepEqual(packageFiles(directory).map((path) => relative(directory, path)).sort(), kept);
});

test("a rewritten file keeps its lines and its meaning", () => {
  const source = `#!/usr/bin/env node
    const note = (value) => results.push(value)
    note("é😀 " + __dirname); void note(/^\\p{Lu}$/u.test("Ë"))
    ;(() => { note(require.main === module) })()
    note("require.main === module".length)
    for (implicit of [1]) note(implicit)`;
  const rewritten = rewrite(source, { path: "bin/www", isOwn: true, isEntry: true }, { parse: parseSync, rewritePattern });
  const [results, discarded] = [[], []];
  runInNewContext(`"use strict";${rewritten}`, { results, eustonDiscard: (value) => discarded.push(value) });
  assert.deepEqual(results, ["é😀 /app/bin", true, true, 23, 1]);
  assert.equal(discarded.length, 6);
  assert.equal(rewritten.split("\n").length, source.split("\n").length);
  assert.doesNotMatch(rewritten, /\\p\{/);
});

test("a package is not loaded during the build if it imports a module that must wait", () => {
  const graph = { "app.js": ["node_modules/a.js", "node_modules/b.js"], "node_modules/a.js": [], "node_modules/b.js": ["node_modules/c.js"], "node_modules/c.js": [] };
  const inputs = Object.fromEntries(Object.entries(graph).map(([path, imports]) => [path, { imports: imports.map((one) => ({ path: one, kind: "require-call" })) }]));
  const code = ["a", "b", "c"].map((name) => `var require_${name} = __commonJS({\n  "node_modules/${name}.js"(exports) {}\n});\n`).join("");
  assert.deepEqual(packageLoaders({ code, inputs }, ["app.js"]), ["require_a", "require_b"]);
  assert.deepEqual(packageLoaders({ code, inputs }, ["node_modules/c.js"]), ["require_a"]);
});

function componentOf(directory) {
  const sections = (bytes, wanted) => [...sectionsOf(bytes)].filter(({ id }) => id === wanted);
  const largest = (bytes, id) => sections(bytes, id).sort((a, b) => b.body.length - a.body.length)[0].body;
  const component = readFileSync(join(directory, ".euston/build/app.wasm"));
  const engine = new WebAssembly.Module(largest(largest(component, 4), 1));
  return { imports: sections(component, 10).map(({ name }) => name).join(), engineImports: WebAssembly.Module.imports(engine) };
}

test("a process's snapshot leaves out the packages that depend on their container, and shares its engine whatever it imports", (context) => {
  const packages = { pure: "new Date(0), process.env.UNSET, () => require('./deep')", random: "Promise.resolve().then(Math.random)", time: "new Date()", variable: "process.env.KEY", writer: "process.env.A = 1" };
  const files = Object.fromEntries(Object.entries(packages).map(([name, code]) => [`node_modules/${name}/index.js`, code]));
  const cwd = project(context, { ...files, "node_modules/pure/deep.js": `"use strict"; ${"[".repeat(100)}${"]".repeat(100)}`, "node_modules/all/index.js": Object.keys(packages).map((name) => `require("${name}");`).join(""), "app.js": 'import "all";' });
  const env = { ...process.env, EUSTON_MODE: "process", EUSTON_VARIABLES: "KEY" };
  const { stderr } = spawnSync(process.execPath, [join(ADAPTER, "build.mjs"), "app.js"], { cwd, env, encoding: "utf8", timeout: 600_000 });
  assert.match(stderr, /build: time uses the time, variable uses the variable KEY, writer uses the variable A, .*random uses randomness\n$/);
  const worker = project(context, { "app.js": 'import "node:tls";' });
  spawnSync(process.execPath, [join(ADAPTER, "build.mjs"), "app.js"], { cwd: worker, env: { ...env, EUSTON_WORKER: "1" }, timeout: 600_000 });
  const built = [cwd, worker].map(componentOf);
  assert.deepEqual(built.map(({ imports }) => imports.match(/sockets\/tcp@|process\/(server|tls)/g)), [["process/server"], ["process/tls", "sockets/tcp@"]]);
  assert.deepEqual(built[0].engineImports, built[1].engineImports);
  const again = spawnSync(process.execPath, [join(ADAPTER, "build.mjs"), "app.js"], { cwd, env: { ...env, EUSTON_VARIABLES: "KEY,UNREAD" }, encoding: "utf8", timeout: 600_000 });
  assert.equal(again.stderr, "", "a variable that no package reads needs no new snapshot");
  writeFileSync(join(cwd, "local.js"), "");
  writeFileSync(join(cwd, LISTING), JSON.stringify({ files: ["app.js", "local.js"], optional: ["local.js"] }));
  const ignoring = spawnSync(process.execPath, [join(ADAPTER, "build.mjs"), "app.js"], { cwd, env, encoding: "utf8", timeout: 600_000 });
  assert.deepEqual([ignoring.stderr, readdirSync(join(cwd, ".euston/build/files/app"))], [".dockerignore excludes local.js\n", ["app.js"]]);
});

/** The plan for the entry, and what the build has printed. */
async function planOf(context, files, lists = {}, isEnforced = false, { entry = "app.js", server = undefined, commands = [] } = {}) {
  const [home, write] = [process.cwd(), context.mock.method(process.stderr, "write", () => true)];
  process.chdir(project(context, files));
  const graph = new Graph((name) => import(name), "", new Listing({ ...JSON.parse(readFileSync(LISTING, "utf8")), ...lists }, isEnforced), server);
  const planned = await plan(graph, entry, layoutOf(entry, isEnforced), commands).finally(() => graph.close(true)).finally(() => process.chdir(home));
  return { ...planned, graph, said: write.mock.calls.map((call) => call.arguments[0]).join("") };
}

test("the image has what computed names can import, and the build lists missing modules", async (context) => {
  const files = {
    "app.js": 'require("a"); require(`b/locale/${name}`); serve("node_modules/c/dist")',
    "node_modules/a/index.js": 'require("./drivers/" + name); require("child_process"); require("fast"); require("argon2"); require("optional")',
    ...Object.fromEntries(["a/drivers/one.js", "a/unused.js", "b/locale/de.js", "b/unused.js", "c/dist/a.css", "fast/index.js", "fast/binding.gyp", "argon2/index.js", "argon2/binding.gyp"].map((path) => [`node_modules/${path}`, ""])),
  };
  const { shared, readers, said } = await planOf(context, files);
  assert.deepEqual([shared, readers], [["node_modules/a/drivers/one.js", "node_modules/b/locale/de.js"], ["node_modules/c"]]);
  assert.match(said, /: native code \(fast\), node:child_process \(a\)\n$/);
});

test("a computed import finds a dependency that another file of its package names", async (context) => {
  const files = {
    "app.js": 'require("a")',
    "node_modules/a/package.json": '{ "dependencies": { "push": "1", "unused": "1" } }',
    "node_modules/a/index.js": 'require("./load")("push")',
    "node_modules/a/load.js": "module.exports = (name) => import(name)",
    "node_modules/push/index.js": "",
    "node_modules/unused/index.js": "",
  };
  assert.deepEqual((await planOf(context, files)).shared, []);
  process.env.EUSTON_PACKAGES = '{"install":"project"}';
  context.after(() => delete process.env.EUSTON_PACKAGES);
  assert.deepEqual((await planOf(context, files)).shared, ["node_modules/push/index.js"]);
});

test("a process may import WebSockets, and a package's native dependency may fall back", async (context) => {
  const packages = { "ws/index.js": 'require("fast")', "fast/index.js": 'try { require("./a.node") } catch {}', "fast/a.node": "", "fast/binding.gyp": "" };
  const { snapshot, said } = await planOf(context, { "app.js": 'import "ws";', ...Object.fromEntries(Object.entries(packages).map(([path, text]) => [`node_modules/${path}`, text])) });
  assert.deepEqual(snapshot, ["node_modules/ws/index.js", "node_modules/fast/index.js"]);
  assert.match(said, /^packages import .*them: native code \(fast\)\n$/);
});

test("the image has what an alias of require.resolve can find", async (context) => {
  const { shared } = await planOf(context, { "app.js": 'const find = require.resolve; find("a/style")', "node_modules/a/style.js": "", "node_modules/a/unused.js": "" });
  assert.deepEqual(shared, ["node_modules/a/style.js"]);
});

test("a bundled server's image has the project's copy of the framework only for a command", async (context) => {
  const entry = ".next/standalone/server.js";
  const files = {
    "package.json": '{ "dependencies": { "next": "1", "pg": "1" } }',
    "app/page.js": 'require("next/headers")',
    [entry]: 'require("next")',
    ".next/standalone/.next/static/chunk.js": "",
    ".next/standalone/node_modules/next/index.js": '() => require("next/compiler")',
    ...Object.fromEntries(["next/index.js", "next/headers.js", "next/compiler.js", "pg/index.js"].map((path) => [`node_modules/${path}`, "__dirname"])),
  };
  const server = BundledServer.of(entry, () => true);
  const [pruned, named, released] = [await planOf(context, files, {}, true, { entry, server }), await planOf(context, files, {}, true, { entry, server, commands: [["node", "app/page.js"]] }), await planOf(context, files, {}, false, { entry })];
  assert.deepEqual([pruned.project, pruned.snapshot, pruned.shared, pruned.readers], [[entry, "app/page.js"], [".next/standalone/node_modules/next/index.js"], ["node_modules/pg/index.js"], ["node_modules/pg"]]);
  assert.deepEqual([named.shared[0], named.readers], ["node_modules/next/headers.js", ["node_modules/next", "node_modules/pg"]]);
  assert.deepEqual([released.project.length, released.snapshot.length, released.shared.length], [3, 2, 3]);
});

test("the snapshot has a large module only if the start needs it", async (context) => {
  const large = `/*${" ".repeat(3 << 20)}*/`;
  const packages = { "index.js": 'require("./eager"); () => [require("./lazy"), require("./small")]', "eager.js": large, "lazy.js": large, "small.js": "" };
  const { graph, snapshot, imported } = await planOf(context, { "app.js": 'import "a";', ...Object.fromEntries(Object.entries(packages).map(([path, text]) => [`node_modules/a/${path}`, text])) });
  const chosen = (roots) => chooseLibraries(graph, snapshot, roots).map((path) => path.slice("node_modules/a/".length));
  assert.deepEqual([chosen(imported), chosen([...imported, "node_modules/a/lazy.js"]).length], [["eager.js", "index.js", "small.js"], 4]);
});

test("an optional file stays only if its importer cannot load without it", async (context) => {
  const ignored = { "made.js": 'import("./part.js")', "part.js": "", "local.js": "", "debug.js": "", "unused.js": "" };
  const app = 'require("./made"); try { require("./local") } catch {} if (a) require("./debug")';
  const planned = await planOf(context, { "app.js": app, ...ignored }, { optional: Object.keys(ignored) });
  assert.deepEqual(planned.project, ["app.js", "made.js", "part.js"]);
  assert.match(planned.said, /app.js:1: Cannot find module '.\/local': .dockerignore excludes it/);
});

const SECRETS = { "local.json": '"SECRET"', "private/key.mjs": 'export default "SECRET";', "private/kept.js": "", "node_modules/a/index.js": 'try { require("../../local.json") } catch {}' };
const EXCLUDING = { files: ["app.js", "private/kept.js"], excluded: { "local.json": ".gitignore excludes it", private: "it is hidden", node_modules: "it is installed" } };
const CALLS = 'require("a"); require("./private/kept.js"); try { require("./local.json") } catch {} import("./private/key.mjs").catch(() => {})';
const STATEMENT = 'import key from "./private/key.mjs"; console.log(key);';

test("a process lacks the excluded files that it imports, unless it is a released project", async (context) => {
  const planned = await planOf(context, { ...SECRETS, "app.js": CALLS }, EXCLUDING, true);
  assert.deepEqual([planned.project, planned.snapshot], [EXCLUDING.files, ["node_modules/a/index.js"]]);
  assert.match(planned.said, /app.js:1: Cannot find module '.\/local.json': .gitignore excludes it/);
  await assert.rejects(planOf(context, { ...SECRETS, "app.js": STATEMENT }, EXCLUDING, true), /app.js:1: Cannot find module '.\/private\/key.mjs': it is hidden/);
  assert.deepEqual((await planOf(context, { ...SECRETS, "app.js": CALLS }, EXCLUDING)).project, ["app.js", "local.json", "private/kept.js", "private/key.mjs"]);
});

test("a handler lacks the excluded files that it imports, unless it is a released project", (context) => {
  const script = `import { bundle } from "${ADAPTER}build/handler/bundle.mjs"; import { Listing } from "${ADAPTER}build/listing.mjs";
    const toolchain = ${JSON.stringify(dirname(realpathSync(join(ADAPTER, "node_modules"))))};
    const { code } = await bundle(process.cwd() + "/app.js", ".", Listing.read(process.argv[1] === "true"), toolchain, (await import(toolchain + "/import.mjs")).default);
    console.log(code.match(/"SECRET"/g)?.length ?? 0);`;
  const run = (app, isEnforced) => spawnSync(process.execPath, ["--input-type=module", "-e", script, String(isEnforced)], { cwd: project(context, { ...SECRETS, "app.js": app, [LISTING]: JSON.stringify(EXCLUDING) }), encoding: "utf8", timeout: 120_000 });
  const { stdout, stderr } = run(CALLS, true);
  assert.equal(stdout, "0\n", stderr);
  assert.match(stderr, /warning: app.js: Cannot find module '.\/local.json': .gitignore excludes it/);
  assert.match(run(STATEMENT, true).stderr, /app.js: Cannot find module '.\/private\/key.mjs': it is hidden/);
  assert.equal(run(CALLS, false).stdout, "2\n");
});
