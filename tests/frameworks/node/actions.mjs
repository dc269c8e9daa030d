// Calls the server action of servers/next, as a browser does with and without scripts.

import assert from "node:assert/strict";
import { test } from "node:test";
import { pod, request } from "./harness.mjs";

const [field, id] = /\$ACTION_ID_(\w+)/.exec(await (await request(`${pod}/action`)).text());

/** @param {[string, string][]} fields @param {Record<string, string>} [headers] */
async function submit(fields, headers) {
  const body = new FormData();
  for (const [name, value] of fields) body.set(name, value);
  const response = await request(`${pod}/action`, { method: "POST", body, headers: { origin: pod, ...headers } });
  const cookie = response.headers.getSetCookie().find((one) => one.startsWith("name="));
  return [response.status, response.headers.get("content-type"), cookie, (await response.text()).includes("Hello, Zoë")];
}

test("a form", async () => assert.deepEqual(await submit([[field, ""], ["name", "Zoë"]]), [200, "text/html; charset=utf-8", "name=Zo%C3%AB; Path=/", true]));

test("a call from React", async () => {
  // The prefix of a form's fields depends on React's release.
  assert.deepEqual(await submit([["1_name", "Zoë"], ["_1_name", "Zoë"], ["0", '["$K1"]']], { "next-action": id }), [200, "text/x-component", "name=Zo%C3%AB; Path=/", true]);
});
