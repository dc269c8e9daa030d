// The proxy's guards, in front of a mock API server that records what reaches it.

import assert from "node:assert/strict";
import { once } from "node:events";
import { existsSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { connect } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { after, test } from "node:test";
import { dir, euston, eventually, ports, startDashboard, stopAll, writeKubeconfig } from "./harness.mjs";

const received = [];
const api = createServer((request, response) => {
  received.push(request);
  response.writeHead(200, { "content-type": "text/html", "set-cookie": "a=b", "access-control-allow-origin": "*" });
  response.write("<script>alert(1)</script>");
  if (!request.url.includes("watch=true")) response.end();
});
await once(api.listen(0, "127.0.0.1"), "listening");
const kubeconfig = writeKubeconfig("mock", { server: `http://127.0.0.1:${api.address().port}` }, "cluster-token", "default");
const url = new URL((await startDashboard(kubeconfig)).url);
const tokenOf = ({ hash }) => ({ "x-euston-token": hash.replace("#token=", "") });
const token = tokenOf(url);

after(() => {
  stopAll();
  api.close();
  api.closeAllConnections();
});

async function send(path, headers, method = "GET", body) {
  return (await once(request({ host: url.hostname, port: url.port, path, method, headers, agent: false }).end(body), "response"))[0];
}

async function assertRejected(status, ...args) {
  const before = received.length;
  const response = await send(...args);
  assert.equal(response.statusCode, status, JSON.stringify(args));
  assert.equal(received.length, before);
  return JSON.parse(await text(response)).message;
}

test("requests need the token of this launch", async () => {
  const other = tokenOf(new URL((await startDashboard(kubeconfig)).url));
  const secret = token["x-euston-token"];
  for (const headers of [{}, other, { "x-euston-token": "" }, { cookie: `x-euston-token=${secret}` }]) {
    for (const path of ["/api/v1/pods", "/dashboard/context", "/dashboard/images", `/version?token=${secret}`])
      await assertRejected(401, path, headers);
    for (const path of ["/dashboard/deploy?name=a", "/dashboard/delete?namespace=a&name=a"])
      await assertRejected(401, path, headers, "POST");
  }
  assert.equal((await send("/version", token)).statusCode, 200);
});

test("another Host or Origin is rejected even with the token", async () => {
  for (const path of ["/", "/version"]) {
    for (const host of [`rebound.example:${url.port}`, "127.0.0.1:1", "127.0.0.1"]) await assertRejected(403, path, { ...token, host });
    for (const origin of ["null", "http://127.0.0.1:30080", `${url.origin}.example`]) await assertRejected(403, path, { ...token, origin });
    assert.equal((await send(path, { ...token, origin: url.origin })).statusCode, 200);
    assert.equal((await send(path, { ...token, host: `localhost:${url.port}` })).statusCode, 200);
  }
});

test("it listens on 127.0.0.1 only", async () => {
  await assert.rejects(once(connect(url.port, "127.0.0.2"), "connect"), /ECONNREFUSED/);
});

test("the API sees the kubeconfig's credentials and none of the browser's", async () => {
  const own = { authorization: "Bearer other", cookie: "a=b", "impersonate-user": "admin", "x-remote-user": "admin", upgrade: "websocket" };
  await send("/api/v1/pods?limit=1", { ...token, ...own });
  const { url, headers } = received.at(-1);
  assert.equal(url, "/api/v1/pods?limit=1");
  assert.equal(headers.authorization, "Bearer cluster-token");
  assert.deepEqual(
    Object.keys({ ...token, ...own }).filter((name) => name in headers),
    ["authorization"],
  );
});

test("content from pods cannot become a page", async () => {
  const { headers } = await send("/api/v1/namespaces/a/pods/b/log", token);
  assert.equal(headers["content-type"], "application/octet-stream");
  assert.equal(headers["x-content-type-options"], "nosniff");
  assert.equal(headers["set-cookie"] ?? headers["access-control-allow-origin"], undefined);
  for (const path of ["pods/b/proxy/", "services/b/proxy", "pods/b%2Fproxy", "pods/b/log/../proxy", "pods/b/exec", "secrets"]) {
    await assertRejected(403, `/api/v1/namespaces/a/${path}`, token);
  }
  const policy = (await send("/", {})).headers["content-security-policy"];
  assert.match(policy, /^default-src 'none'; script-src 'self';.*frame-ancestors 'none'/);
  assert.doesNotMatch(policy, /unsafe|\*|data:/);
});

test("a watch is streamed, and ends when the browser leaves", async () => {
  const response = await send("/api/v1/pods?watch=true", token);
  assert.match(String((await once(response, "data"))[0]), /alert/);
  response.destroy();
  await eventually(() => assert.ok(received.at(-1).socket.destroyed));
});

test("a bad deployment is rejected before it reaches the cluster", async () => {
  const deploy = (status, query) => assertRejected(status, `/dashboard/deploy?${query}`, token, "POST", "not Wasm");
  assert.match(await deploy(400, "name=a&runtime-config-file=config.toml"), /unknown option/);
  assert.match(await deploy(422, "name=../a"), /invalid value '..\/a' for '--name/);
  assert.match(await deploy(422, "name=a"), /^cannot deploy a\.wasm: /);
  assert.match(await assertRejected(422, `/dashboard/inspect?image=127.0.0.1:${api.address().port}/app:v1`, token), /another registry/);
});

test("a deletion needs one valid name", async () => {
  await assertRejected(400, "/dashboard/delete?namespace=a", token, "POST");
  for (const query of ["namespace=a&name=", "namespace=a&name=b,c", "namespace=..&name=b"])
    await assertRejected(422, `/dashboard/delete?${query}`, token, "POST");
  await assertRejected(403, "/apis/apps/v1/namespaces/a/deployments", token, "DELETE");
});

test("the browser gets the token in a private file, not as an argument", async () => {
  const [browser, argument] = [join(dir, "browser"), join(dir, "argument")];
  writeFileSync(browser, `#!/bin/sh\nprintf %s "$*" >'${argument}'\n`, { mode: 0o700 });
  const args = ["dashboard", "--kubeconfig", kubeconfig, "--port", ports[0]];
  const { child, line } = await euston(args, { BROWSER: browser });
  assert.match(line, new RegExp(`^http://127.0.0.1:${ports[0]}/#token=[0-9a-f]{64}$`));
  await eventually(() => assert.ok(readFileSync(readFileSync(argument), "utf8").includes(line)));
  const file = readFileSync(argument, "utf8");
  assert.equal(statSync(file).mode & 0o777, 0o600);
  await assert.rejects(euston([...args, "--no-open"]), /cannot listen on 127.0.0.1/);
  child.kill("SIGINT");
  assert.deepEqual(await once(child, "exit"), [0, null]);
  assert.ok(!existsSync(file));
});
