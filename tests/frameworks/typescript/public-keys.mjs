// Sends genuine and forged tokens to the application's /verdict, with each form of a public key. Argument: the application's URL.

import assert from "node:assert/strict";
import { createSecretKey, generateKeyPairSync } from "node:crypto";
import jwt from "jsonwebtoken";
import { isAccepted } from "./src/verdicts.mjs";

async function verdict(input) {
  const response = await fetch(`${process.argv[2]}/verdict`, { method: "POST", body: JSON.stringify(input), signal: AbortSignal.timeout(60_000) });
  assert.equal(response.status, 200, JSON.stringify(input));
  return response.json();
}

const shared = createSecretKey("a shared secret of sufficient length");
assert.equal(await verdict({ name: "hono", form: "plain", key: shared.export({ format: "jwk" }), alg: "HS256", token: jwt.sign({}, shared) }), true);

for (const [algorithms, type, options] of [
  [["RS256", "PS256"], "rsa", { modulusLength: 2048 }],
  [["ES256"], "ec", { namedCurve: "P-256" }],
  [[], "ed25519", {}],
]) {
  const { publicKey, privateKey } = generateKeyPairSync(type, options);
  const [pem, der, jwk] = ["pem", "der", "jwk"].map((format) => publicKey.export({ format, type: "spki" }));
  const texts = [pem, `a comment\r\n${pem.replaceAll("\n", " \r\n")}`, ...(type === "rsa" ? [publicKey.export({ format: "pem", type: "pkcs1" })] : [])];
  const forms = [...texts.map((text) => ["plain", text]), ["buffer", pem], ["object", pem], ["der", der.toString("base64")], ["plain", { key: jwk, format: "jwk" }]];
  for (const [form, key] of forms) {
    for (const alg of algorithms) assert.equal(await verdict({ name: "jsonwebtoken", form, key, token: jwt.sign({}, privateKey, { algorithm: alg }) }), true, `${alg} ${form} ${key}`);
  }
  for (const [form, key] of [...forms, ["plain", jwk]]) {
    for (const secret of [typeof key === "string" ? key : JSON.stringify(jwk), der]) {
      for (const name of ["jsonwebtoken", "jose", "hono"]) {
        const input = { name, form, key, alg: "HS256", token: jwt.sign({}, createSecretKey(Buffer.from(secret))) };
        // jose defines bytes as a shared secret.
        assert.equal(await verdict(input), name === "jose" && (await isAccepted(input)), JSON.stringify(input));
      }
    }
  }
  for (const alg of algorithms.slice(0, 1)) {
    const token = jwt.sign({}, privateKey, { algorithm: alg });
    for (const [name, form] of [["jsonwebtoken", "plain"], ["jose", "object"], ["hono", "plain"]]) {
      assert.equal(await verdict({ name, form, key: pem, alg, token }), true, `${name} ${alg}`);
      assert.equal(await verdict({ name, form, key: pem, alg, token: token.replace(/\.[^.]+\./, ".e30.") }), false, `${name} ${alg}`);
    }
  }
}
