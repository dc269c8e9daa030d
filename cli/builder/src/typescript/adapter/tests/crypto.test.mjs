// Compares `node:crypto` and Web Crypto with those of Node.js. To fuzz, set EUSTON_KEY_ROUNDS and EUSTON_SEED.

import assert from "node:assert/strict";
import native from "node:crypto";
import { test } from "node:test";
import { rootCertificates } from "node:tls";
import { loadWith } from "./components.mjs";

const { default: own } = await loadWith(`export { default } from "./node/crypto.ts";`, "crypto");
const ROUNDS = Number(process.env.EUSTON_KEY_ROUNDS ?? 600);
const BOTH_WAYS = [[own, native], [native, own]];
const SPKI = { format: "pem", type: "spki" };
const TYPES = [["rsa", { modulusLength: 2048 }], ...own.getCurves().map((namedCurve) => ["ec", { namedCurve }]), ["ed25519"], ["x25519"]];
const pairs = TYPES.map((args) => native.generateKeyPairSync(...args));
const pem = (key) => key.export({ format: "pem", type: key.type === "public" ? "spki" : "pkcs8" });

let state = Number(process.env.EUSTON_SEED ?? 1);
const below = (limit) => (state = (state * 48_271) % 2_147_483_647) % limit;
const random = (length) => Buffer.from(Array.from({ length }, () => below(256)));

/** A trap would end the application. */
function attempt(call) {
  try {
    return call();
  } catch (error) {
    if (error instanceof WebAssembly.RuntimeError || error.cause instanceof WebAssembly.RuntimeError) throw error;
    return undefined;
  }
}

const same = (call) => assert.deepEqual(call(own), call(native));
const sameOrRefused = (call) => same((crypto) => attempt(() => call(crypto)));

const forms = pairs.flatMap(Object.values).flatMap((key) =>
  ["spki", "pkcs1", "pkcs8", "sec1"].flatMap((type) => ["pem", "der", "jwk"].flatMap((format) => attempt(() => ({ key: key.export({ format, type }), format, type })) ?? [])),
);

test("digests, also of long messages and of copies", () => {
  const parts = [0, 5, 70_000, 3].map(random);
  for (const name of own.getHashes()) {
    same((crypto) => parts.map((key) => parts.reduce((hmac, part) => hmac.update(part), crypto.createHmac(name, key)).digest("hex")));
    same((crypto, hash = crypto.createHash(name)) => parts.map((part) => hash.update(part).copy().digest()));
    same((crypto) => crypto.createHash(name).end("é").read());
  }
});

test("derived keys", () => {
  for (const hash of ["sha1", "sha256", "sha512"]) same((crypto) => [crypto.pbkdf2Sync("é", "", 3, 70, hash), crypto.hkdfSync(hash, "key", "", "info", 70)]);
  for (const options of [{ N: 16, r: 2, p: 3 }, { cost: 64 }, { N: 3 }, { N: 2 ** 15 }, { N: 2 ** 16, r: 1 }]) sameOrRefused((crypto) => crypto.scryptSync("a", "b", 70, options));
  assert.throws(() => own.scryptSync("a", "b", 8, { N: 2 ** 24, maxmem: 2 ** 40 }), /2 GiB/);
});

test("ciphers return the same parts, and refuse the same changes", () => {
  for (const name of own.getCiphers()) {
    const { keyLength, ivLength = 0, mode } = native.getCipherInfo(name);
    for (let round = 0; round < 8; round++) {
      const [key, iv] = [random(keyLength), mode === "wrap" ? Buffer.alloc(8, 0xa6) : random(mode === "gcm" ? [12, 16, 32][round % 3] : ivLength)];
      const [parts, hasTag] = [mode === "wrap" ? [random(24)] : [1 + below(40), 16, 1 + below(200)].map(random), mode === "gcm" || mode === "stream"];
      const feed = (cipher, input) => [...input.filter((part) => part.length > 0).map((part) => cipher.update(part)), cipher.final()];
      const encrypt = (crypto, cipher = crypto.createCipheriv(name, key, iv)) => [feed(hasTag ? cipher.setAAD(iv) : cipher, parts), hasTag && cipher.getAuthTag()];
      same(encrypt);
      const [encrypted, tag] = encrypt(native);
      const decrypt = (crypto, cipher = crypto.createDecipheriv(name, key, iv)) => feed(hasTag ? cipher.setAAD(iv).setAuthTag(tag) : cipher, encrypted);
      same(decrypt);
      if (hasTag) assert.throws(() => feed(own.createDecipheriv(name, key, iv).setAAD(iv), encrypted), /authenticate/);
      (hasTag && round % 2 ? tag : encrypted.findLast((part) => part.length > 0))[0] ^= 1;
      sameOrRefused(decrypt);
    }
  }
});

test("each form of a key is read and written as in Node.js", () => {
  const describe = (key, { format, type } = SPKI) => [key.type, key.asymmetricKeyType, key.asymmetricKeyDetails, attempt(() => key.export({ format, type }))];
  for (const certificate of rootCertificates) same((crypto) => describe(crypto.createPublicKey(certificate)));
  for (const form of forms) {
    same((crypto) => describe(crypto.createPublicKey(form), form));
    sameOrRefused((crypto) => describe(crypto.createPrivateKey(form), form));
    assert.throws(() => own.createHmac("sha256", own.createPublicKey(form)), /expected secret/);
  }
  for (const [writer, reader] of BOTH_WAYS) {
    const key = writer.createPrivateKey(pem(pairs[1].privateKey)).export({ format: "pem", type: "pkcs8", cipher: "aes-256-cbc", passphrase: "right" });
    assert.equal(pem(reader.createPrivateKey({ key, passphrase: "right" })), pem(pairs[1].privateKey));
    assert.throws(() => reader.createPrivateKey({ key, passphrase: "wrong" }));
  }
});

test("no damaged or unsupported key falls back to a secret unless it does in Node.js", () => {
  const texts = [rootCertificates[0], ...[...pairs, native.generateKeyPairSync("ed448")].map(({ publicKey }) => pem(publicKey))];
  const pieces = ["", " ", "\t", "\r", "\n", "\0", "\uFEFF", "-", "=", "A", "/", "\\n"];
  for (let round = 0; round < 3 * ROUNDS; round++) {
    let text = texts[below(texts.length)];
    for (let edits = below(4); edits > 0; edits--) {
      const at = below(below(2) ? text.length : 80);
      text = text.slice(0, at) + pieces[below(pieces.length)] + text.slice(at + below(2));
    }
    const { type } = attempt(() => own.createPublicKey(text)) ?? attempt(() => own.createSecretKey(text)) ?? {};
    if (type === "secret") assert.throws(() => native.createPublicKey(text), Error, JSON.stringify(text));
  }
});

test("a damaged key neither traps nor accepts a random signature", () => {
  const damaged = (bytes, at = below(bytes.length)) => (below(4) ? Buffer.from(bytes).fill(below(256), at, at + 1) : [random(below(4)), Buffer.of(below(4)), bytes.subarray(at), random(600)][below(4)]);
  const binary = forms.filter(({ format }) => format !== "pem");
  for (let round = 0; round < ROUNDS; round++) {
    const form = binary[below(binary.length)];
    const member = Object.keys(form.key)[below(Object.keys(form.key).length)];
    const key = form.format === "der" ? damaged(form.key) : { ...form.key, [member]: damaged(Buffer.from(form.key[member], "base64url")).toString("base64url") };
    const input = { ...form, key, padding: [1, 6][below(2)], saltLength: [-2, 0, 2 ** 31 - 1][below(3)], dsaEncoding: ["der", "ieee-p1363"][below(2)] };
    assert.ok(!attempt(() => own.verify(null, "data", input, random([0, 1, 64, 256][below(4)]))));
    for (const use of [() => own.sign(null, "data", input), () => own.publicEncrypt({ ...form, key }, "data"), () => own.privateDecrypt({ ...form, key }, random(below(300)))]) attempt(use);
  }
});

test("only a genuine signature verifies", () => {
  const data = Buffer.from("signed");
  for (const pair of pairs.slice(0, -1)) {
    const [key, type] = [pem(pair.publicKey), pair.publicKey.asymmetricKeyType];
    for (const options of [{}, ...(type === "rsa" ? [{ padding: 6 }, { padding: 6, saltLength: -1 }] : [{ dsaEncoding: "ieee-p1363" }])]) {
      for (const hash of type === "ed25519" ? [null] : ["sha1", "sha256", "sha512"]) {
        for (const [signer, verifier] of BOTH_WAYS) {
          const signature = signer.sign(hash, data, { key: pem(pair.privateKey), ...options });
          assert.equal(verifier.verify(hash, data, { key, ...options }, signature), true);
          assert.equal(verifier.verify(hash, data.subarray(1), { key, ...options }, signature), false);
          for (const wrong of [Buffer.alloc(0), signature.subarray(1), Buffer.alloc(signature.length), Buffer.alloc(signature.length, 255)]) {
            assert.equal(own.verify(hash, data, { key, ...options }, wrong), false);
          }
        }
      }
    }
  }
});

test("generated keys differ, agree on secrets and decrypt", () => {
  for (const args of TYPES.filter(([type]) => type === "ec" || type === "x25519")) {
    const [first, second] = [0, 1].map(() => pem(own.generateKeyPairSync(...args).privateKey));
    assert.notEqual(first, second);
    same((crypto) => crypto.diffieHellman({ privateKey: crypto.createPrivateKey(first), publicKey: crypto.createPublicKey(second) }));
  }
  const [first, second] = [own, native].map((crypto) => crypto.createECDH("prime256v1"));
  const points = [first, second].map((side) => side.generateKeys("hex", "compressed"));
  assert.deepEqual(first.computeSecret(points[1], "hex"), second.computeSecret(points[0], "hex"));
  const key = { key: pem(own.generateKeyPairSync("rsa", { modulusLength: 1024 }).privateKey), oaepHash: "sha256", oaepLabel: random(3) };
  for (const [sender, receiver] of BOTH_WAYS) assert.equal(String(receiver.privateDecrypt(key, sender.publicEncrypt(key, Buffer.from("text")))), "text");
});

test("Web Crypto exchanges keys and messages with Node.js", async () => {
  const [data, iv] = [random(70), random(16)];
  const common = { hash: "SHA-256", namedCurve: "P-384", modulusLength: 1024, publicExponent: Uint8Array.of(1, 0, 1), length: 128, saltLength: 9, iv, counter: Buffer.alloc(16, 254), additionalData: iv, tagLength: 96 };
  for (const name of ["HMAC", "RSASSA-PKCS1-v1_5", "RSA-PSS", "ECDSA", "Ed25519", "RSA-OAEP", "AES-GCM", "AES-CBC", "AES-CTR"]) {
    const [make, read] = /AE[SP]/.test(name) ? ["encrypt", "decrypt"] : ["sign", "verify"];
    for (const [{ subtle: first }, { subtle: second }] of BOTH_WAYS) {
      const made = await first.generateKey({ ...common, name }, true, [make, read]);
      const [maker, reader] = [make, read].map((usage) => [made, made.publicKey, made.privateKey].find((key) => key.usages?.includes(usage)));
      const key = await second.importKey("jwk", await first.exportKey("jwk", reader), { ...common, name }, false, [read]);
      assert.deepEqual(key.algorithm, reader.algorithm);
      const [parameters, message] = [{ ...common, name, length: 8 }, data.subarray(0, 60)];
      const result = await first[make](parameters, maker, message);
      if (read === "decrypt") assert.deepEqual(Buffer.from(await second.decrypt(parameters, key, result)), message);
      else assert.deepEqual([await second.verify(parameters, key, result, message), await second.verify(parameters, key, result, data)], [true, false]);
      if (name === "AES-GCM") await assert.rejects(second.decrypt({ ...parameters, additionalData: data }, key, result), { name: "OperationError" });
      await assert.rejects(second[make](parameters, key, message), { name: "InvalidAccessError" });
      await assert.rejects(second.exportKey("jwk", key), /not extractable/);
    }
  }
});
