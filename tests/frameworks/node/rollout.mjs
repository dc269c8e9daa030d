// Edits and deploys the project. It leaves a failed rollout.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, statSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { resolve } from "node:path";
import { test } from "node:test";
import { binary, json, pod, request, run, serve, until } from "./harness.mjs";

const WebSocket = createRequire(resolve("package.json"))("ws");
const edit = (path, from, to) => writeFileSync(path, readFileSync(path, "utf8").replace(from, to));
const identities = () => ["app.wasm", "shared/compiled-packages/code"].map((path) => statSync(`.euston/build/${path}`)).map(({ ino, mtimeMs }) => [ino, mtimeMs]);

test("an edit keeps the component, and the old process shuts down", async () => {
  const [before, first, time] = [identities(), await json(`${pod}/start`), Date.now()];
  let report;
  await request(`${pod}/on-stop/${await serve(createServer((req, res) => res.end((report = req.url))))}`);
  const socket = new WebSocket(pod);
  const closed = once(socket, "close");
  await once(socket, "open");

  edit("server.js", ", world", ", edit");
  edit("settings.js", "process.env.VERBOSE", "true");
  const { code, stderr } = await run(binary, ["deploy"]);
  assert.equal(code, 0, stderr);
  assert.doesNotMatch(stderr, /compiling the packages|installing/);
  assert.deepEqual(identities(), before);
  await until(async () => report, (path) => path === "/SIGTERM");
  assert.equal((await closed)[0], 1001);
  assert.equal(await (await request(pod)).text(), "Hello, edit");

  const second = await json(`${pod}/start`);
  assert.ok(second.time >= time && second.uptime > 0 && second.uptime < (Date.now() - time) / 1000, JSON.stringify(second));
  assert.ok(second.random.every((value) => !first.random.includes(value)));
  assert.deepEqual([first.isVerbose, second.isVerbose], [false, true]);
});

test("a failure of the top level fails the rollout with its stack", async () => {
  const line = readFileSync("server.js", "utf8").split("\n").findIndex((text) => text.includes("BROKEN")) + 1;
  edit("server.js", "process.env.BROKEN", "true");
  const { code, stderr } = await run(binary, ["deploy"]);
  assert.match(stderr, new RegExp(`Error: the top level fails\n.*server\\.js:${line}`));
  assert.notEqual(code, 0);
  assert.equal(await (await request(pod)).text(), "Hello, edit");
});
