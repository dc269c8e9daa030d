// Runs Node.js's own tests in a pod of the current cluster, and prints the table of docs/reference/conformance.md.
//
//   node run.mjs NODE_SOURCE PROJECT [MODULE...]
//
// It needs `euston`, `kubectl`, `unshare` and `ip`. PROJECT is a scratch directory, and gets the output of each failed test in .failures.json.
// A MODULE may be any start of a file's name after `test-`. The variable TEST_SECONDS replaces the time limit of 30 s.
// The published counts allow a file 30 s of CPU time (45 s for `net`), so raise that limit on a busy machine.
//
// The driver replaces the suite's `common` module, and does not compare the text of warnings. It skips the files that Node.js itself fails
// with it; for the files of 24.21.0, that was Node.js 24.16.0. Few tests of `dns` and `tls` remain, so tests/frameworks/node compares these
// modules with Node.js against real servers. The servers of the files of `http` listen on a socket, so ../http.mjs covers requests from
// the node and through it. Three files of `zlib` fail because they change `buffer.kMaxLength`, and one expects Node.js's window for Brotli.

import { execFile, execFileSync } from "node:child_process";
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { inParallel } from "../harness.mjs";

const MODULES = "assert async-local-storage buffer console crypto diagnostics-channel dns event fs http net os path perf process querystring readline stream string-decoder timers tls url util vm webcrypto zlib".split(" ");
/** Node.js's internals and test runner, and other processes and threads. */
const OUT_OF_SCOPE = /^\/\/ Flags:|require\('(node:)?(internal\/|_|child_process|cluster|dgram|domain|inspector|test'|worker_threads)|common\/(child_process|internet)|spawnPromisified/m;
const SERVES = /createServer|\bServer\(/;
const CONNECTS = /\b(connect|createConnection|get|request|lookup\w*|resolve\w*|reverse|ClientRequest|addRequest)\(/;
/** What a pod lacks: Unix sockets, descriptors and handles, resets, and TLS servers. */
const MISSING_IN_NETWORK = /\bPIPE\b|socketPath|\bfd\b|\._handle\b|resetAndDestroy|\b(https|tls)\.(createServer|Server)\b/;
/** An address or a name that could be another host's. */
const OTHER_HOST = /(?<![\d.])(?!127\.|0\.0\.0\.0)\d+(\.\d+){3}|(\bhost(name)?: ['`]|['`]https?:\/\/)[\w:@-]*[a-z]\.[a-z]/;
/** A native test has only a loopback interface. */
const ISOLATED = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"];
const TEST_MILLISECONDS = 1000 * Number(process.env.TEST_SECONDS ?? 30);

const [source, project] = process.argv.slice(2, 4).map((path) => resolve(path));
const modules = process.argv.length > 4 ? process.argv.slice(4) : MODULES;

/** Nothing if the command succeeds. @param {string[]} command @returns {Promise<string | undefined>} */
function failureOf([program, ...args]) {
  const options = { cwd: project, timeout: TEST_MILLISECONDS, killSignal: "SIGKILL", env: { ...process.env, TMPDIR: join(project, ".tmp") } };
  return new Promise((done) => execFile(program, args, options, (error, _, stderr) => done(error ? `${stderr.slice(-20_000)}${error.killed ? "timeout" : `exit ${error.code}`}` : undefined)).stdin.end());
}

/** @param {string} path */
function copy(path) {
  if (existsSync(join(source, "test", path))) cpSync(join(source, "test", path), join(project, "test", path), { recursive: true });
}

/** @param {string} module @param {string} name @param {string} text */
function isInScope(module, name, text) {
  // Such a path is that of a Unix socket.
  if (OUT_OF_SCOPE.test(text) || /^test-net-.*-path/.test(name)) return false;
  if (/^(http|net)/.test(module)) return !MISSING_IN_NETWORK.test(text) && !(CONNECTS.test(text) && OTHER_HOST.test(text));
  // A test of the network could reach other hosts.
  return !SERVES.test(text) && !(/^(dns|tls)/.test(module) && CONNECTS.test(text));
}

const tests = readdirSync(join(source, "test/parallel")).flatMap((name) => {
  const module = name.endsWith(".js") && !name.startsWith("test-http2") && modules.find((one) => name.startsWith(`test-${one}`));
  const text = module ? readFileSync(join(source, "test/parallel", name), "utf8") : "";
  return module ? [{ module, path: `test/parallel/${name}`, text, outcome: isInScope(module, name, text) ? "" : "skipped" }] : [];
});
const chosen = tests.filter(({ outcome }) => !outcome);

mkdirSync(join(project, ".tmp"), { recursive: true });
for (const { path } of chosen) copy(path.slice("test/".length));
for (const name of ["countdown", "crypto", "fixtures", "hijackstdio", "tick"]) copy(`common/${name}.js`);
for (const entry of readdirSync(join(source, "test/fixtures"), { withFileTypes: true })) {
  if (entry.name === "crypto" || (entry.isFile() && chosen.some(({ text }) => text.includes(entry.name.replace(/\.js$/, ""))))) copy(`fixtures/${entry.name}`);
}
copy("fixtures/keys");
for (const [from, to] of [["common.cjs", "index.js"], ["tmpdir.cjs", "tmpdir.js"]]) cpSync(join(import.meta.dirname, from), join(project, "test/common", to));
writeFileSync(join(project, "idle.js"), 'require("node:http").createServer().listen(0);\n');
// The build would leave out the private keys.
writeFileSync(join(project, "euston.toml"), 'edition = 2\nname = "node-tests"\nbuild = { adapter = "typescript", entry = "idle.js" }\nlimits.memory = "1Gi"\nfiles = { "/app/test/fixtures/keys" = "test/fixtures/keys" }\n');
execFileSync("euston", ["deploy"], { cwd: project, stdio: ["ignore", 2, 2] });

const failures = {};
await inParallel(chosen, 2, async (test) => {
  const failure = await failureOf(["kubectl", "exec", "deploy/node-tests", "--", "node", test.path]);
  // A test that also fails in Node.js needs more of its harness than this one has.
  test.outcome = !failure ? "passed" : (await failureOf([...ISOLATED, process.execPath, test.path])) ? "skipped" : "failed";
  if (test.outcome === "failed") failures[test.path] = failure;
  if (failure?.endsWith("timeout")) console.error(`${test.path} exceeded the time limit`);
});
writeFileSync(join(project, ".failures.json"), JSON.stringify(failures, null, 2));

for (const module of [...modules, "all"]) {
  const own = tests.filter((test) => module === "all" || test.module === module);
  console.log(`| ${module} | ${[own.length, ...["passed", "failed", "skipped"].map((outcome) => own.filter((test) => test.outcome === outcome).length)].join(" | ")} |`);
}
