// Compiles the components into ../adapter/components, where they are committed, so that neither Euston's build nor a user needs to.
// Clippy runs before each compilation, so sources that pass --check have passed it.
//
//   node build.mjs            writes them
//   node build.mjs --verify   compiles them, and fails unless the committed ones have the same bytes
//   node build.mjs --check    fails if the sources or the components have changed since they were written; compiles nothing

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { brotliCompressSync, brotliDecompressSync } from "node:zlib";

/** The bytes depend on the compilers, and on their host, which is x86-64 Linux. */
const RUST = "1.95.0";
/** For Zstandard. This is the package `clang` of Debian 12. */
const CLANG = "14.0.6";
const TARGET = "wasm32-wasip2";
const NAMES = ["compression", "crypto", "unicode"];
const OUTPUT = "../adapter/components";

process.chdir(import.meta.dirname);
const packed = (/** @type {string} */ name) => join(OUTPUT, `${name}.wasm.br`);

/** @param {string[]} command @param {Record<string, string>} [variables] */
function run([program, ...args], variables) {
  const env = { ...process.env, RUSTC_WORKSPACE_WRAPPER: "", CARGO_INCREMENTAL: "0", ...variables };
  return execFileSync(program, args, { env, encoding: "utf8", stdio: ["ignore", "pipe", "inherit"], maxBuffer: 1 << 26, timeout: 30 * 60_000 });
}

function fingerprint() {
  const sources = readdirSync(".", { recursive: true, encoding: "utf8" }).filter((path) => /\.(rs|toml|lock)$/.test(path) && !path.startsWith("target"));
  const files = [...sources.sort(), join(OUTPUT, "components.wit"), ...NAMES.map(packed)];
  return `${files.reduce((hash, path) => hash.update(readFileSync(path)), createHash("sha256").update(RUST + CLANG)).digest("hex")}\n`;
}

function compile() {
  assert.equal(run(["clang", "-dumpversion"]).trim(), CLANG, `the components need clang ${CLANG} in PATH`);
  if (!run(["rustc", "--version"]).startsWith(`rustc ${RUST} `)) {
    run(["rustup", "toolchain", "install", RUST, "--profile", "minimal", "--component", "clippy", "--target", TARGET]);
    process.env.RUSTUP_TOOLCHAIN = RUST;
  }
  const { packages } = JSON.parse(run(["cargo", "metadata", "--locked", "--format-version=1", `--filter-platform=${TARGET}`]));
  const registry = dirname(dirname(packages.find((/** @type {{ source?: string }} */ { source }) => source).manifest_path));
  const library = join(run(["rustc", "--print=sysroot"]).trim(), "lib/rustlib/src/rust");
  const commit = /commit-hash: (\w+)/.exec(run(["rustc", "-vV"]))?.[1];
  const flags = [`--remap-path-prefix=${registry}=crates`, `--remap-path-prefix=${library}=/rustc/${commit}`, "-Clink-arg=-zstack-size=262144", "-Dwarnings"];
  const directory = resolve("../../../../../target/components");
  // That clang does not know WASI 0.2, and the C code calls no system function.
  const variables = { CARGO_ENCODED_RUSTFLAGS: flags.join("\x1f"), CC_wasm32_wasip2: "clang", CFLAGS_wasm32_wasip2: `--target=wasm32-unknown-unknown -mbulk-memory -DNDEBUG -ffile-prefix-map=${registry}=crates` };
  for (const command of ["clippy", "build"]) {
    run(["cargo", command, "--locked", "--release", `--target=${TARGET}`, `--target-dir=${directory}`], variables);
  }
  return new Map(NAMES.map((name) => [name, readFileSync(join(directory, TARGET, "release", `${name}.wasm`))]));
}

const [option] = process.argv.slice(2);
if (option === "--check") {
  assert.equal(readFileSync("built.sha256", "utf8"), fingerprint(), `the components are out of date; run node ${import.meta.filename}`);
} else if (option === "--verify") {
  for (const [name, bytes] of compile()) assert.ok(bytes.equals(brotliDecompressSync(readFileSync(packed(name)))), `${packed(name)} differs from its source`);
} else {
  assert.equal(option, undefined, "usage: node build.mjs [--check | --verify]");
  for (const [name, bytes] of compile()) writeFileSync(packed(name), brotliCompressSync(bytes));
  writeFileSync("built.sha256", fingerprint());
}
