// Compares cryptography, password hashes, Intl, WebAssembly and compression in a deployed copy of compiled/ with Node.js.

import assert from "node:assert/strict";
import { test } from "node:test";
import { binary, json, NATIVE_ENV, pod, run, startNative } from "./harness.mjs";

/** The polyfill's data differs from that of Node.js here. */
const KNOWN = [/^plural es-MX .*ordinal/];

Object.assign(NATIVE_ENV, { TZ: "Europe/Berlin", LC_ALL: "C" });
const native = await startNative();

for (const suite of ["cryptography", "passwords", "numbers", "dates", "text", "localTime", "wasm", "compression"]) {
  test(suite, async () => {
    const [actual, expected] = await Promise.all([pod, native].map((url) => json(`${url}/${suite}`)));
    const outcome = (result) => JSON.stringify(result?.error ?? result);
    const names = Object.keys(expected);
    assert.ok(names.length > 0);
    assert.deepEqual(names.filter((name) => expected[name].error && !name.includes("invalid")), []);
    const differing = names.filter((name) => (KNOWN.some((pattern) => pattern.test(name)) ? actual[name].error : outcome(actual[name]) !== outcome(expected[name])));
    assert.equal(differing.length, 0, differing.map((name) => `${name}: ${JSON.stringify(actual[name])} instead of ${outcome(expected[name])}`).join("\n"));
  });
}

test("missing data is an error that names it", async () => {
  const results = await json(`${pod}/withoutData`);
  for (const name of ["buddhist", "japanese", "dictionary"]) assert.match(results[name].message, new RegExp(name));
});

test("a missing feature of WebAssembly is an error that names it", async () => {
  const { simd } = await json(`${pod}/withoutSimd`);
  assert.match(`${simd.error}: ${simd.message}`, /^CompileError: .*SIMD/);
});

test("Zstandard and the web stream for Brotli restore their input", async () => {
  assert.deepEqual(await json(`${pod}/newFormats`), { zstd: true, brotli: true });
});

test("a minified bcryptjs runs the compiled code, which reports no progress in between", async () => {
  assert.deepEqual(await json(`${pod}/progress`), { minified: [0, 1] });
});

test("each container generates other keys", async () => {
  const generate = () => run(binary, ["app", "run", "--", "node", "-p", "require('crypto').createECDH('prime256v1').generateKeys('hex')"]);
  const [first, second] = await Promise.all([generate(), generate()]);
  assert.match(first.stdout + second.stdout, /^(04\w{128}\n){2}$/);
  assert.notEqual(first.stdout, second.stdout);
});
