// Exchanges signed tokens with the application's /jose. This side uses Node.js's own cryptography. Argument: the application's URL.

import assert from "node:assert/strict";
import { generateKeyPairSync, sign, verify } from "node:crypto";

const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
const dsaEncoding = "ieee-p1363";

for (const [alg, type, options] of [
  ["RS256", "rsa", { modulusLength: 2048 }],
  ["ES256", "ec", { namedCurve: "P-256" }],
]) {
  const { publicKey, privateKey } = generateKeyPairSync(type, options);
  const signed = `${encode({ alg })}.${encode({ sub: "client" })}`;
  const body = JSON.stringify({
    alg,
    token: `${signed}.${sign("sha256", Buffer.from(signed), { key: privateKey, dsaEncoding }).toString("base64url")}`,
    publicJwk: publicKey.export({ format: "jwk" }),
    publicPem: publicKey.export({ format: "pem", type: "spki" }),
    privateJwk: privateKey.export({ format: "jwk" }),
    privatePem: privateKey.export({ format: "pem", type: "pkcs8" }),
  });
  const tokens = [];
  for (const pause of [0, 2000]) {
    // After the pause, a new sandbox signs.
    await new Promise((resume) => setTimeout(resume, alg === "ES256" ? pause : 0));
    const response = await fetch(`${process.argv[2]}/jose`, { method: "POST", body, signal: AbortSignal.timeout(60_000) });
    assert.equal(response.status, 200, alg);
    const result = await response.json();
    assert.deepEqual(result.subjects, ["client", "client", "client"]);
    assert.equal(result.forged, "ERR_JWS_SIGNATURE_VERIFICATION_FAILED");
    tokens.push(...result.tokens);
  }
  for (const [header, payload, signature] of tokens.map((token) => token.split("."))) {
    assert.ok(verify("sha256", Buffer.from(`${header}.${payload}`), { key: publicKey, dsaEncoding }, Buffer.from(signature, "base64url")), alg);
  }
  assert.equal(new Set(tokens).size, alg === "ES256" ? 4 : 1, "each ECDSA signature has its own nonce");
}
