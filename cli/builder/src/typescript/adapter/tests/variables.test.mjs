// The variables of an entry, against those of `npm start`.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { mentioned, packageVariables, startVariables } from "../build/process/variables.mjs";

const manifest = {
  name: "@shop/api",
  version: "1.2.3",
  config: { port: 8080, debug: false, none: null, db: { hosts: ["a", "b"] } },
  engines: { node: ">=20" },
  scripts: { start: "node -p 'JSON.stringify(process.env)'" },
};

test("an entry gets the variables that npm start sets for its package", (context) => {
  const cwd = realpathSync(mkdtempSync(join(tmpdir(), "euston-typescript-")));
  context.after(() => rmSync(cwd, { recursive: true }));
  writeFileSync(join(cwd, "package.json"), JSON.stringify(manifest));
  const env = { PATH: process.env.PATH, HOME: cwd, npm_config_update_notifier: "false" };
  const native = JSON.parse(execFileSync("npm", ["start", "--silent"], { cwd, env, encoding: "utf8", timeout: 60_000 }).replaceAll(cwd, "/app/api"));
  const packages = [{ directory: ".", manifest: { name: "top" } }, { directory: "api", manifest }];
  assert.deepEqual(startVariables({ start: "api", packages }), Object.fromEntries(Object.entries(native).filter(([name]) => /^npm_(package|lifecycle)_/.test(name))));
  assert.deepEqual(startVariables({ start: ".", packages }), {});
});

test("a released project's scripts keep their variables, and the build finds those that its entry lacks", () => {
  assert.deepEqual(packageVariables({ directory: ".", manifest }, false), { npm_package_name: "@shop/api", npm_package_version: "1.2.3" });
  assert.deepEqual(mentioned(["npm_package_name", "npm_package_version"], ["const { npm_package_version } = process.env", "npm_package_names"]), ["npm_package_version"]);
});
