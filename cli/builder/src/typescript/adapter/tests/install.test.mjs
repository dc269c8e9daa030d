// The toolchain's lock file, and its installation by the real npm from a registry on loopback.

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { ADAPTER } from "../build/install.mjs";
import { packagesFor } from "../build/lock.mjs";

const read = (directory) => ["package.json", "package-lock.json"].map((name) => JSON.parse(readFileSync(join(ADAPTER, directory, name), "utf8")));
const [, lock] = read(".");

function checkLock([manifest, lock]) {
  const { "": root, ...packages } = lock.packages;
  assert.deepEqual(root.dependencies, manifest.dependencies);
  for (const [path, entry] of Object.entries(packages)) {
    assert.match(entry.integrity, /^sha512-/, path);
    assert.equal(entry.resolved, undefined, path);
    for (const name of Object.keys({ ...entry.dependencies, ...entry.optionalDependencies })) {
      assert.ok(Object.keys(packages).some((other) => other.endsWith(`node_modules/${name}`)), `${path} needs ${name}`);
    }
  }
}

test("each lock matches its manifest, and has a hash but no registry for every package", () => [".", "build/intl"].map(read).forEach(checkLock));

test("the lock has the native programs for Linux and macOS", () => {
  for (const [os, cpu] of [["linux", "x64"], ["linux", "arm64"], ["darwin", "x64"], ["darwin", "arm64"]]) {
    const paths = packagesFor(lock, { os, cpu, libc: "glibc", node: "20.19.0" });
    for (const prefix of ["@esbuild/", "@bytecodealliance/wizer-", "@oxc-parser/binding-"]) {
      const found = paths.filter((path) => path.includes(prefix)).map((path) => path.replace(/-gnu$/, ""));
      assert.deepEqual(found, [`node_modules/${prefix}${os}-${cpu}`]);
    }
  }
});

test("a native package for another version of Node.js is not expected", () => {
  const packages = { native: { optional: true, os: ["linux"], cpu: ["x64"], engines: { node: "^20.19.0 || >=22.12.0" } } };
  const isExpected = (node) => packagesFor({ packages }, { os: "linux", cpu: "x64", libc: "glibc", node }).length > 0;
  assert.deepEqual(["20.9.0", "20.19.0", "21.7.0", "22.2.0", "22.12.0", "24.0.0"].filter(isExpected), ["20.19.0", "22.12.0", "24.0.0"]);
});

const TOOLS = {
  tool: { dependencies: { indirect: "1" }, optionalDependencies: { native: "1" }, hasInstallScript: true, scripts: { postinstall: "exit 1" } },
  indirect: {},
  native: { optional: true, os: [process.platform], cpu: [process.arch] },
};

/** A registry with TOOLS, a copy of the adapter that has locked them, and a user without settings. */
async function setUp(context) {
  const home = mkdtempSync(join(tmpdir(), "euston-typescript-"));
  const files = new Map();
  const server = createServer(({ url }, response) => response.writeHead(files.has(url) ? 200 : 404, { "cache-control": "max-age=0" }).end(files.get(url)));
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close());
  context.after(() => rmSync(home, { recursive: true }));
  const registry = `http://127.0.0.1:${server.address().port}`;
  for (const name of ["package", "project"]) mkdirSync(join(home, name));

  function publish(name, description) {
    const fields = { name, version: "1.0.0", description, ...TOOLS[name] };
    writeFileSync(join(home, "package/package.json"), JSON.stringify(fields));
    const archive = execFileSync("tar", ["-czf", "-", "package"], { cwd: home, timeout: 60_000 });
    const integrity = `sha512-${createHash("sha512").update(archive).digest("base64")}`;
    files.set(`/${name}.tgz`, archive);
    files.set(`/${name}`, JSON.stringify({ name, versions: { "1.0.0": { ...fields, dist: { integrity, tarball: `${registry}/${name}.tgz` } } } }));
    return { ...fields, integrity };
  }

  const root = { dependencies: { tool: "1.0.0" } };
  const packages = Object.fromEntries(Object.keys(TOOLS).map((name) => [`node_modules/${name}`, publish(name, "original")]));
  cpSync(join(ADAPTER, "build"), join(home, "adapter/build"), { recursive: true });
  writeFileSync(join(home, "adapter/package.json"), JSON.stringify(root));
  writeFileSync(join(home, "adapter/package-lock.json"), JSON.stringify({ lockfileVersion: 3, packages: { "": root, ...packages } }));

  async function install(variables, file = "install", step = "installToolchain") {
    // If npm ignores the mirror, it fails at this proxy, and reaches no other host.
    const confined = { npm_config_https_proxy: registry, npm_config_noproxy: "127.0.0.1", npm_config_fetch_retries: "0" };
    const env = { PATH: process.env.PATH, HOME: home, EUSTON_CACHE: join(home, "cache"), ...confined, ...variables };
    const script = `import("../adapter/build/${file}.mjs").then((module) => console.log(module.${step}()))`;
    const { stdout } = await promisify(execFile)(process.execPath, ["-e", script], { cwd: join(home, "project"), env, timeout: 120_000 });
    return stdout.trim();
  }
  return { home, server, registry, publish, install };
}

for (const file of [".npmrc", "project/.npmrc"]) {
  test(`the toolchain comes from the mirror in ${file}, once`, async (context) => {
    const { home, registry, install } = await setUp(context);
    writeFileSync(join(home, file), `registry=${registry}\nomit=optional\npackage-lock=false\ninstall-strategy=nested\n`);
    const toolchain = await install();
    for (const name of Object.keys(TOOLS)) assert.match(readFileSync(join(toolchain, "node_modules", name, "package.json"), "utf8"), /original/);
    assert.ok(!readdirSync(toolchain).includes(".npmrc"));
    assert.equal(await install({ PATH: home }), toolchain);
  });
}

for (const [name, expected] of [["indirect", /EINTEGRITY/], ["native", /could not install native .* locked hash/]]) {
  test(`a changed ${name} package is refused, and leaves nothing`, async (context) => {
    const { home, registry, publish, install } = await setUp(context);
    publish(name, "changed");
    await assert.rejects(install({ npm_config_registry: registry, npm_config_package_lock: "false" }), expected);
    assert.deepEqual(readdirSync(join(home, "cache")), []);
  });
}

test("a new clone asks the registry for its packages only if it answers", async (context) => {
  const { home, server, registry, publish, install } = await setUp(context);
  writeFileSync(join(home, "project/package.json"), JSON.stringify({ dependencies: { indirect: "1" } }));
  async function installClone() {
    rmSync(join(home, "project/node_modules"), { recursive: true, force: true });
    await install({ npm_config_registry: registry }, "packages/released", "installReleased");
    return readFileSync(join(home, "project/node_modules/indirect/package.json"), "utf8");
  }
  assert.match(await installClone(), /original/);
  publish("indirect", "newer");
  assert.match(await installClone(), /newer/);

  const paths = [];
  server.removeAllListeners("request").on("request", ({ url, socket }) => {
    paths.push(new URL(url, registry).pathname);
    socket.destroy();
  });
  assert.match(await installClone(), /newer/);
  assert.deepEqual(paths, ["/-/ping"]);
});

test("a mirror that never answers fails the first build", async (context) => {
  const { home, server, registry, install } = await setUp(context);
  server.removeAllListeners("request");
  context.after(() => server.closeAllConnections());
  await assert.rejects(install({ npm_config_registry: registry }), /is unreachable.*could not install the shared TypeScript toolchain/s);
  assert.deepEqual(readdirSync(join(home, "cache")), []);
});
