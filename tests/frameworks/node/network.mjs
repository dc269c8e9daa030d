// The native process and the pod connect to the same servers. POSTGRES and REDIS have the JSON of a TLS port, a password and a CA.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import https from "node:https";
import net from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { test } from "node:test";
import tls from "node:tls";
import { binary, json, pod, run, serve, startNative } from "./harness.mjs";

const directory = mkdtempSync(join(tmpdir(), "euston-tls-"));

/** @param {string} name @param {string} [names] Of a certificate that the CA signs. */
function issue(name, names) {
  const signed = names ? ` -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=${names}` : "";
  execFileSync("openssl", `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /O=Test/CN=${name} -keyout ${name}.key -out ${name}.crt${signed}`.split(" "), { cwd: directory, stdio: "pipe" });
  return { cert: readFileSync(join(directory, `${name}.crt`), "utf8"), key: readFileSync(join(directory, `${name}.key`), "utf8") };
}

const [ca, otherCa] = [issue("ca").cert, issue("other").cert];
const [server, client] = [issue("server", "DNS:host.euston.internal,DNS:*.a.test,IP:127.0.0.1,IP:::1"), issue("client", "DNS:client")];
rmSync(directory, { recursive: true });

const echo = (/** @type {net.Socket} */ socket) => socket.on("error", () => {}).pipe(socket);
const plain = await serve(net.createServer({ allowHalfOpen: true }, echo));
const port = await serve(tls.createServer({ ...server, allowHalfOpen: true, ALPNProtocols: ["echo"] }, echo));
const respond = (req, res) => (res.write(`${req.socket.authorized} `), req.pipe(res));
const { acceptWebSockets } = await import(resolve("routes/websockets.js"));
const web = await serve(acceptWebSockets(https.createServer({ ...server, ca, requestCert: true, rejectUnauthorized: false }, respond)));
const stopped = net.createServer();
const [closed, native] = [await serve(stopped), await startNative()];
stopped.close();
const call = (base, name, options) => json(`${base}/client/${name}`, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(options) });

const [UNTRUSTED, MISNAMED] = ["UNABLE_TO_VERIFY_LEAF_SIGNATURE", "ERR_TLS_CERT_ALTNAME_INVALID"];
for (const [index, [name, options, failure]] of [
  ["lookup", {}],
  ["tcp", { port: plain, size: 3_000_000 }],
  ["tcp", { port: closed, size: 1 }, "ECONNREFUSED"],
  ["timeout", { port: plain }],
  ["tls", { port, ca, size: 3_000_000, ALPNProtocols: ["other", "echo"] }],
  ["tls", { port, ca: [otherCa, ca], maxVersion: "TLSv1.2", servername: "b.a.test" }],
  ["tls", { port }, UNTRUSTED],
  ["tls", { port, ca: otherCa }, UNTRUSTED],
  ["tls", { port, rejectUnauthorized: 0 }, UNTRUSTED],
  ["tls", { port, rejectUnauthorized: false }],
  ["tls", { port, ca, servername: "c.b.a.test" }, MISNAMED],
  ["tls", { port, ca, servername: "server" }, MISNAMED],
  ["tls", { port, ca, servername: "other.test", pin: new X509Certificate(server.cert).fingerprint256 }],
  ["tls", { port, ca, pin: "other" }, "NOT_PINNED"],
  ["tls", { port: closed, ca }, "ECONNREFUSED"],
  ["wrapped socket", { port, ca }],
  ["wrapped socket", { port, ca, startsByWrite: true }],
  ["https", { port: web, ca }],
  ["https", { port: web, ca, ...client, usesAgent: true }],
  ["https", { port: web, ca, servername: "other.test" }, MISNAMED],
  ["https", { port, ca: otherCa, usesAgent: true }, UNTRUSTED],
  ["wss", { port: web, ca }],
  ["wss", { port }, UNTRUSTED],
  ["postgres", JSON.parse(process.env.POSTGRES)],
  ["postgres", JSON.parse(process.env.POSTGRES)],
  ["redis", JSON.parse(process.env.REDIS)],
].entries()) {
  test(`${index}: ${name} with ${Object.keys(options)}`, async () => {
    const [actual, expected] = await Promise.all([pod, native].map((base) => call(base, name, options)));
    assert.equal(typeof expected === "string" ? expected : undefined, failure);
    assert.deepEqual(actual, expected);
  });
}

test("a restriction that cannot be applied is an error", async () => {
  for (const name of ["tls", "https"]) for (const option of ["ciphers", "crl", "pfx"]) assert.equal(await call(pod, name, { port: web, [option]: "a" }), "ENOTSUP");
});

test("fetch trusts NODE_EXTRA_CA_CERTS", async () => {
  const code = `require("fs").writeFileSync("/tmp/ca", ${JSON.stringify(ca)}); fetch("https://host.euston.internal:${web}").then((response) => console.log(response.status))`;
  const { stdout, stderr } = await run(binary, ["app", "run", "--", "env", "NODE_EXTRA_CA_CERTS=/tmp/ca", "node", "-e", code]);
  assert.equal(stdout, "200\n", stderr);
});
