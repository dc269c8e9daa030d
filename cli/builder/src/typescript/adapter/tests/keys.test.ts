// Compares keys and signatures with those of Node.js.

import assert from "node:assert/strict";
import native from "node:crypto";
import { createRequire } from "node:module";
import { test } from "node:test";
import { rootCertificates } from "node:tls";
import { bytesOf, createPrivateKey, createPublicKey, createSecretKey } from "../node/keys.ts";
import { verify } from "../node/signatures.ts";

globalThis.require = createRequire(import.meta.url);

const SPKI = { format: "pem", type: "spki" } as const;
const rsa = native.generateKeyPairSync("rsa", { modulusLength: 2048 });
const pairs = [rsa, ...["P-256", "P-384", "P-521"].map((namedCurve) => native.generateKeyPairSync("ec", { namedCurve }))];

function attempt<T>(call: () => T): T | undefined {
  try {
    return call();
  } catch {
    return undefined;
  }
}

test("each form of a key gives the public key that Node.js finds", () => {
  const inputs: unknown[] = [...rootCertificates];
  for (const key of pairs.flatMap(Object.values)) {
    for (const type of ["spki", "pkcs1", "pkcs8", "sec1"]) {
      for (const format of ["pem", "der", "jwk"]) attempt(() => inputs.push({ key: key.export({ format, type }), format, type }));
    }
  }
  for (const input of inputs as never[]) {
    const [own, expected] = [createPublicKey(input), native.createPublicKey(input)];
    assert.deepEqual([own.export(SPKI), own.export({ format: "jwk" })], [expected.export(SPKI), expected.export({ format: "jwk" })]);
    assert.deepEqual([own.asymmetricKeyType, own.asymmetricKeyDetails], [expected.asymmetricKeyType, expected.asymmetricKeyDetails]);
    assert.equal(attempt(() => createPrivateKey(input).type), attempt(() => native.createPrivateKey(input).type));
    assert.throws(() => bytesOf(own), /expected a secret key/);
  }
});

test("no damaged or unsupported key falls back to a secret unless it does in Node.js", () => {
  const unsupported = [native.generateKeyPairSync("ed25519"), native.generateKeyPairSync("ec", { namedCurve: "secp256k1" })];
  const texts = [rootCertificates[0], ...[...pairs, ...unsupported].map(({ publicKey }) => publicKey.export(SPKI) as string)];
  const pieces = ["", " ", "\t", "\r", "\n", "\0", "\uFEFF", "-", "=", "A", "/", "\\n"];
  let state = 1;
  const below = (limit: number): number => (state = (state * 48_271) % 2_147_483_647) % limit;
  for (let round = 0; round < Number(process.env.EUSTON_KEY_ROUNDS ?? 3000); round++) {
    let text = texts[below(texts.length)];
    for (let edits = below(4); edits > 0; edits--) {
      const at = below(below(2) ? text.length : 80);
      text = text.slice(0, at) + pieces[below(pieces.length)] + text.slice(at + below(2));
    }
    const { type } = attempt(() => createPublicKey(text)) ?? attempt(() => createSecretKey(text)) ?? {};
    if (type === "secret") assert.throws(() => native.createPublicKey(text), Error, JSON.stringify(text));
  }
});

test("only a genuine signature verifies", () => {
  const data = Buffer.from("signed");
  for (const pair of pairs) {
    const key = pair.publicKey.export(SPKI);
    for (const options of [{}, pair === rsa ? { padding: 6, saltLength: -1 } : { dsaEncoding: "ieee-p1363" as const }]) {
      for (const hash of ["sha256", "sha384", "sha512"]) {
        const signature = native.sign(hash, data, { key: pair.privateKey, ...options });
        assert.equal(verify(hash, data, { key, ...options }, signature), true);
        assert.equal(verify(hash, "other", { key, ...options }, signature), false);
        for (const wrong of [Buffer.alloc(0), signature.subarray(1), Buffer.alloc(signature.length), Buffer.alloc(signature.length, 255)]) {
          assert.equal(verify(hash, data, { key, ...options }, wrong), false);
        }
      }
    }
  }
});
