// Installs projects from a registry on loopback, and compares that with what the real managers do by themselves.

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { ADAPTER } from "../build/install.mjs";
import { isNamed, pnpmPatterns } from "../build/packages/patterns.mjs";
import { packageOf } from "../build/packages/workspace.mjs";
import { pathWith, RELEASES } from "./managers.mjs";

const home = realpathSync(mkdtempSync(join(tmpdir(), "euston-typescript-")));
after(() => rmSync(home, { recursive: true }));

function write(directory, files) {
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, path)), { recursive: true });
    writeFileSync(join(directory, path), typeof content === "string" ? content : JSON.stringify(content));
  }
}

/** Scripts that record that they have run. */
function logging(name, ...events) {
  return Object.fromEntries(events.map((event) => [event, `echo ${name}:${event} >> "$LOG"`]));
}

const responses = new Map();
const server = createServer(({ url }, response) => response.writeHead(responses.has(url) ? 200 : 404).end(responses.get(url)));
await once(server.listen(0, "127.0.0.1"), "listening");
server.unref();
const registry = `http://127.0.0.1:${server.address().port}`;
for (const [name, more] of Object.entries({ plain: {}, next: {}, listed: { scripts: logging("listed", "postinstall") }, unlisted: { scripts: logging("unlisted", "install"), dependencies: { listed: "1.0.0" } } })) {
  const versions = ["1.0.0", "1.1.0"].map((version) => {
    write(home, { "package/package.json": { name, version, ...more }, "package/index.js": `module.exports = "${version}";` });
    const archive = execFileSync("tar", ["-czf", "-", "package"], { cwd: home, timeout: 60_000 });
    const [path, hash] = [`/${name}/-/${name}-${version}.tgz`, (algorithm, encoding) => createHash(algorithm).update(archive).digest(encoding)];
    responses.set(path, archive);
    return [version, { name, version, ...more, hasInstallScript: "scripts" in more, dist: { tarball: registry + path, shasum: hash("sha1", "hex"), integrity: `sha512-${hash("sha512", "base64")}` } }];
  });
  const time = { "1.0.0": "2020-01-01T00:00:00.000Z", "1.1.0": "2020-01-01T00:00:00.000Z" };
  responses.set(`/${name}`, JSON.stringify({ name, "dist-tags": { latest: "1.1.0" }, time, versions: Object.fromEntries(versions) }));
}

class Project {
  constructor(files) {
    this.directory = mkdtempSync(join(home, "project-"));
    this.write({ ".npmrc": `registry=${registry}\n`, ".yarnrc": `registry "${registry}"\ndisable-self-update-check true\n`, ...files });
  }

  write(files) {
    write(this.directory, files);
  }

  read(path) {
    return readFileSync(join(this.directory, path), "utf8");
  }

  /** The exit code, the output, and the scripts that have run. */
  async run(command, variables) {
    const log = `${this.directory}.log`;
    writeFileSync(log, "");
    // A manager that ignores the registry fails at this proxy, and reaches no other host.
    const confined = { HTTPS_PROXY: registry, NO_PROXY: "127.0.0.1", npm_config_fetch_retries: "0", npm_config_update_notifier: "false", npm_config_audit: "false" };
    const env = { PATH: process.env.PATH, HOME: home, EUSTON_CACHE: process.env.EUSTON_CACHE, LOG: log, ...confined, ...variables };
    const [code, said] = await new Promise((done) => execFile("/bin/sh", ["-c", command], { cwd: this.directory, env, timeout: 180_000 }, (error, stdout, stderr) => done([error ? error.code : 0, stdout + stderr])));
    return { code, said, scripts: readFileSync(log, "utf8").split("\n").filter(Boolean) };
  }

  async succeed(command, variables) {
    const result = await this.run(command, variables);
    assert.equal(result.code, 0, result.said);
    return result;
  }
}

const prepare = (entry = "app.js") => `node "${ADAPTER}build.mjs" --prepare ${entry}`;
const following = (...scripts) => ({ EUSTON_PACKAGES: JSON.stringify({ install: "project", scripts }) });
const EVENTS = ["preinstall", "install", "postinstall", "prepare", "build"];

for (const release of RELEASES) {
  test(`a workspace of ${release} gets its locked packages and its own scripts`, async () => {
    const [name] = release.split("@");
    const isPlugAndPlay = release.startsWith("yarn@4");
    const api = { name: "api", version: "1.0.0", dependencies: { plain: "1.0.0", unlisted: "1.0.0", shared: name === "pnpm" || isPlugAndPlay ? "workspace:*" : "1.0.0" }, scripts: logging("api", "postinstall", "prepare", "build") };
    const project = new Project({
      "package.json": { name: "top", private: true, packageManager: release, workspaces: name === "pnpm" ? undefined : ["apps/*", "libs/**"], scripts: logging("top", ...EVENTS) },
      "apps/api/package.json": api,
      "libs/deep/shared/package.json": { name: "shared", version: "1.0.0", scripts: logging("shared", ...EVENTS) },
      "other/package.json": { name: "other", scripts: logging("other", ...EVENTS) },
      ...(name === "pnpm" && { "pnpm-workspace.yaml": "packages:\n  - apps/*\n  - 'libs/**'\nstrictDepBuilds: false\npmOnFail: ignore\n" }),
      ...(isPlugAndPlay && { ".yarnrc.yml": `npmRegistryServer: "${registry}"\nunsafeHttpWhitelist: [127.0.0.1]\nenableTelemetry: false\n` }),
    });
    const native = await project.succeed(`${name} install`, { PATH: pathWith(release) });
    const lock = { npm: "package-lock.json", pnpm: "pnpm-lock.yaml", yarn: "yarn.lock" }[name];
    // The lock keeps a release that is not the latest of its range.
    const widen = (text) => text.replace(/("plain": ?"|plain:\s+specifier: |^"?plain@(?:npm:)?|plain: "npm:)1\.0\.0/gm, "$1^1.0.0");
    for (const path of [lock, "apps/api/package.json"]) project.write({ [path]: widen(project.read(path)) });
    assert.match(project.read("apps/api/package.json"), /"\^1.0.0"/);
    const kept = [lock, "package.json", ...(isPlugAndPlay ? [".pnp.cjs"] : [])];
    const before = kept.map((path) => project.read(path));
    await project.succeed("rm -rf node_modules apps/api/node_modules");

    const { scripts, said } = await project.succeed(prepare("apps/api/app.js"), following("listed", "absent"));
    const own = (all) => all.filter((one) => !one.includes("listed:"));
    assert.deepEqual(own(scripts).toSorted(), own(native.scripts).toSorted());
    assert.deepEqual(scripts.filter((one) => /listed:|postinstall/.test(one)), ["listed", "shared", "api", "top"].map((one) => `${one}:postinstall`));
    assert.match(said, /the install scripts of unlisted did not run.*\n.*lists absent, which is not an installed dependency\n$/);
    assert.equal((await project.succeed(`cd apps/api && node -p 'require("plain")'`)).said, "1.0.0\n");
    assert.deepEqual(kept.map((path) => project.read(path)), before);

    const again = await project.succeed(`node "${ADAPTER}run-build.mjs" apps/api && ${prepare("apps/api/app.js")}`, following("listed", "absent"));
    assert.deepEqual(again.scripts, ["shared:build", "api:build"]);
    assert.doesNotMatch(again.said, /installing/);

    project.write({ "apps/api/package.json": { ...api, dependencies: { ...api.dependencies, plain: "1.1.0" } } });
    const refused = await project.run(prepare("apps/api/app.js"), following("listed", "absent"));
    assert.deepEqual([refused.code, project.read(lock)], [1, before[0]]);
    assert.match(refused.said, /lock/);
  });
}

for (const release of RELEASES.filter((one) => one.startsWith("pnpm"))) {
  test(`${release} copies an edited \`file:\` dependency again`, async () => {
    const project = new Project({ "package.json": { packageManager: release, dependencies: { own: "file:own" } }, "own/package.json": { name: "own", version: "1.0.0" } });
    project.write({ "pnpm-workspace.yaml": "pmOnFail: ignore\n" });
    await project.succeed("pnpm install", { PATH: pathWith(release) });
    for (const text of ["a", "b"]) {
      await project.succeed("rm -f own/index.js");
      project.write({ "own/index.js": `module.exports = "${text}";` });
      await project.succeed(prepare(), following());
      assert.equal((await project.succeed(`node -p 'require("own")'`)).said, `${text}\n`);
    }
  });
}

test("a changed patch applies to new packages, and an edit runs the project's scripts again", async () => {
  const patch = (text) => ({ "patch.js": `require("fs").appendFileSync(require.resolve("plain"), 'module.exports += "${text}";')` });
  const project = new Project({ "package.json": { dependencies: { plain: "1.0.0" }, scripts: { postinstall: "node patch.js", ...logging("top", "prepare") } }, ...patch("a") });
  const patched = async () => (await project.succeed(`${prepare()} 2>/dev/null && node -p 'require("plain")'`, following())).said;
  assert.deepEqual([await patched(), await patched()], ["1.0.0a\n", "1.0.0a\n"]);
  project.write(patch("b"));
  assert.equal(await patched(), "1.0.0b\n");
  project.write({ "schema.txt": "" });
  assert.deepEqual((await project.succeed(prepare(), following())).scripts, ["top:prepare"]);
  assert.deepEqual((await project.succeed(`node "${ADAPTER}install.mjs" && touch output.js && ${prepare()}`, following())).scripts, []);
  assert.ok(!existsSync(join(project.directory, "package-lock.json")));
});

test("a failed script fails each build, and names the skipped ones", async () => {
  const project = new Project({ "package.json": { dependencies: { listed: "1.0.0" }, scripts: { postinstall: "exit 3" } } });
  for (const attempt of [1, 2]) {
    const { code, said } = await project.run(prepare(), following());
    assert.equal(code, 1, `attempt ${attempt}`);
    assert.match(said, /error: the script `postinstall` of package.json failed.*\nnote: the install scripts of listed did not run/);
  }
});

test("a manager without the named hash is refused", async () => {
  const project = new Project({ "package.json": { packageManager: "pnpm@1.0.0+sha224.00", dependencies: { plain: "1.0.0" } } });
  responses.set("/pnpm", responses.get("/plain"));
  const { code, said } = await project.run(prepare(), { ...following(), EUSTON_CACHE: join(home, "cache") });
  assert.equal(code, 1);
  assert.match(said, /pnpm 1.0.0 does not have the hash/);
});

test("a released project is installed as before, and is warned only of a difference", async () => {
  const dependencies = { plain: "1.0.0" };
  const outdated = { "package-lock.json": { lockfileVersion: 3, packages: { "": {} } } };
  const command = `node "${ADAPTER}install.mjs" && ${prepare()}`;
  for (const [files, line, expected, scripts = []] of [
    [{ "package.json": { dependencies: { listed: "1.0.0" } }, "dist/package.json": {} }, prepare("dist/app.js"), undefined],
    [{ "package.json": { dependencies, scripts: logging("top", "postinstall") } }, prepare(), "run the project's `postinstall`"],
    [{ "package.json": { dependencies, scripts: logging("top", "postinstall") } }, command, undefined, ["top:postinstall"]],
    [{ "package.json": { dependencies: { listed: "1.0.0" } } }, command, "skip the install scripts of listed unless `scripts` lists them", ["listed:postinstall"]],
    [{ "package.json": { dependencies }, ...outdated }, prepare(), "refuse package-lock.json, which disagrees with package.json"],
    [{ "package.json": { dependencies, packageManager: "yarn@1.0.0" } }, prepare(), "install with yarn 1.0.0"],
    [{ "package.json": { dependencies, workspaces: ["api"] }, "api/package.json": { name: "api" } }, prepare("api/app.js"), "start the process in api"],
  ]) {
    const result = await new Project(files).succeed(line);
    assert.deepEqual([/warning: with `install = "project"` under .* would (.*)/.exec(result.said)?.[1], result.scripts], [expected, scripts], result.said);
  }
});

test("the server of Next.js gets its static files", async () => {
  const output = { ".next/required-server-files.json": { relativeAppDir: "web" }, ".next/static/a.js": "a", "public/b.txt": "b" };
  const scripts = { build: 'test "$NEXT_PRIVATE_STANDALONE" && mkdir -p .next/standalone/web && echo "$NEXT_PRIVATE_OUTPUT_TRACE_ROOT" > .next/standalone/web/server.js' };
  const project = new Project({ "package.json": { workspaces: ["web"] }, "web/package.json": { name: "web", dependencies: { next: "1.0.0" }, scripts } });
  write(join(project.directory, "web"), output);
  await project.succeed(`node "${ADAPTER}run-build.mjs" web`, following());
  assert.deepEqual(["server.js", ".next/static/a.js", "public/b.txt"].map((path) => project.read(`web/.next/standalone/web/${path}`)), [`${project.directory}\n`, "a", "b"]);
});

test("SvelteKit's Node.js adapter is there only during the build", async () => {
  responses.set("/@sveltejs%2fadapter-node", responses.get("/plain"));
  const manifest = { scripts: { build: `test "$GCP_BUILDPACKS" && node -p 'require("@sveltejs/adapter-node")' > built` } };
  const auto = { "package.json": { type: "module" }, "adapters.js": 'export const adapters = [{ module: "@sveltejs/adapter-node", version: "1.0" }];' };
  const project = new Project({ "package.json": manifest, "svelte.config.js": 'import "@sveltejs/adapter-auto";' });
  write(join(project.directory, "node_modules/@sveltejs/adapter-auto"), auto);
  await project.succeed(`node "${ADAPTER}run-build.mjs" && test ! -e node_modules/@sveltejs/adapter-node`, following());
  assert.deepEqual([project.read("built"), project.read("package.json")], ["1.0.0\n", JSON.stringify(manifest)]);
});

test("an adapter-auto that does not know the Node.js adapter gets it under another name", async () => {
  responses.set("/@sveltejs%2fadapter-node", responses.get("/plain"));
  const build = `test "$GITHUB_ACTION_REPOSITORY" = Azure/static-web-apps-deploy && node -p 'require("svelte-adapter-azure-swa")' > built`;
  const project = new Project({ "package.json": { scripts: { build } }, "svelte.config.js": 'import "@sveltejs/adapter-auto";' });
  write(join(project.directory, "node_modules/@sveltejs"), {
    "adapter-auto/package.json": { type: "module" },
    "adapter-auto/adapters.js": 'export const adapters = [{ module: "svelte-adapter-azure-swa", version: "0.13" }];',
    "kit/package.json": { version: "1.30.4" },
  });
  await project.succeed(`node "${ADAPTER}run-build.mjs" && test ! -e node_modules/svelte-adapter-azure-swa`, following());
  assert.equal(project.read("built"), "1.1.0\n");
});

test("an entry belongs to its workspace's package, and not to a build's output", (context) => {
  const packages = ["apps/api", "apps/api/dist", "apps/api/.output", "server", "src"].map((path) => [`${path}/package.json`, {}]);
  const project = new Project({ "package.json": { workspaces: { packages: ["apps/*"] } }, ...Object.fromEntries(packages), "server/yarn.lock": "", "apps/api/dist/yarn.lock": "" });
  const before = process.cwd();
  context.after(() => process.chdir(before));
  process.chdir(project.directory);
  assert.deepEqual(["apps/api/dist/a.js", "./apps/api/.output/a.js", "server/a.js", "src/a.js"].map(packageOf), ["apps/api", "apps/api", "server", "."]);
});

test("a workspace's patterns are read as by pnpm", async () => {
  const directories = ["a", "a/b", "a/b/c", "a/.d", "ab", "e f", "g/test/h", "g/i"];
  for (const text of ["packages:\n- a\n- 'a/*' # x\n\n- \"e f\"\nlinkWorkspacePackages: true", "# x\r\npackages: [ ./a/**, '!a/b',\r\n  g/*/ ]", "packages:\n  - '**'\n  - '!**/test/**'", "packages:\n  - '{a,g}/?'\n  - a*", "packages: []"]) {
    const project = new Project({ "package.json": {}, "pnpm-workspace.yaml": text, ...Object.fromEntries(directories.map((path, index) => [`${path}/package.json`, { name: `p${index}` }])) });
    const { said } = await project.succeed("pnpm list --recursive --depth=-1 --json", { PATH: pathWith("pnpm@10.18.3") });
    const expected = JSON.parse(said).map(({ path }) => path.slice(project.directory.length + 1)).filter(Boolean);
    assert.deepEqual(directories.filter((path) => isNamed(pnpmPatterns(text), path)).sort(), expected.sort(), text);
  }
  assert.throws(() => pnpmPatterns("packages: a"), /must be a list/);
});
