// What a framework needs around its `build` script to produce a server for Node.js, without an edit of the project.

import { cpSync, existsSync, mkdirSync, readdirSync, realpathSync, rmSync, statSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { manifestIn, networkOptions, NPM_OPTIONS, readIfPresent, run } from "../install.mjs";
import { BuildError, say } from "../report.mjs";
import { ancestors, dependenciesOf } from "./workspace.mjs";

/** @typedef {(variables: Record<string, string>) => void} Build Runs the script with further variables. */

const NODE_ADAPTER = "@sveltejs/adapter-node";
/**
 * The variables that make adapter-auto import a module. Its older releases do not know the Node.js adapter, so they get it under another name.
 * @type {{ module: string, variables: Record<string, string> }[]}
 */
const PLATFORMS = [
  { module: NODE_ADAPTER, variables: { GCP_BUILDPACKS: "1" } },
  { module: "svelte-adapter-azure-swa", variables: { GITHUB_ACTION_REPOSITORY: "Azure/static-web-apps-deploy" } },
];

/** @param {string} name @param {string} directory */
function findPackage(name, directory) {
  return ancestors(directory).map((path) => join(path, "node_modules", name)).find(existsSync);
}

/** The text of a tool's settings in a directory. @param {string} directory @param {RegExp} pattern Matches the files' names. */
function settingsText(directory, pattern) {
  return readdirSync(directory).filter((name) => pattern.test(name)).map((name) => readIfPresent(join(directory, name))).join("\n");
}

/** The newest description of a build of Next.js. Its `distDir` is at most two levels down. @param {string} directory */
function findNextRecord(directory) {
  const parents = [".", ...readdirSync(directory, { withFileTypes: true }).filter((entry) => entry.isDirectory() && entry.name !== "node_modules").map(({ name }) => name)];
  const records = parents.flatMap((parent) => readdirSync(join(directory, parent)).map((name) => join(directory, parent, name, "required-server-files.json")));
  return records.filter(existsSync).sort((a, b) => statSync(b).mtimeMs - statSync(a).mtimeMs).at(0);
}

/** Builds the standalone server, and adds the files that Next.js leaves to a CDN. @param {string} directory @param {string} root The workspace's. @param {Build} build */
function buildNext(directory, root, build) {
  // Next.js would take the topmost directory with a lock file as the root, which moves the server.
  build({ NEXT_PRIVATE_STANDALONE: "true", NEXT_PRIVATE_OUTPUT_TRACE_ROOT: realpathSync(root) });
  const record = findNextRecord(directory);
  const { config, relativeAppDir = "" } = record ? JSON.parse(readIfPresent(record)) : {};
  // The script builds something else, or files for the project's own server.
  if (!record || config?.output === "export") return;
  const server = join(dirname(record), "standalone", relativeAppDir);
  if (!existsSync(join(server, "server.js"))) throw new BuildError(`Next.js has built no standalone server in ${resolve(directory)}; set \`output: "standalone"\` in its settings`);
  const output = relative(directory, dirname(record));
  for (const name of [join(output, "static"), "public"].filter((one) => existsSync(join(directory, one)))) {
    cpSync(join(directory, name), join(server, name), { recursive: true, preserveTimestamps: true, verbatimSymlinks: true });
  }
  say(`the server of Next.js is ${join(server, "server.js")}`);
}

/** Installs the Node.js adapter where it finds the project's SvelteKit, but no manager lists it. Returns its directory. @param {string} directory @param {string} root @param {string} version */
function installNodeAdapter(directory, root, version) {
  const prefix = resolve(directory, "node_modules/.euston-sveltekit");
  const stamp = join(prefix, "version");
  if (readIfPresent(stamp) !== version) {
    rmSync(prefix, { recursive: true, force: true });
    mkdirSync(prefix, { recursive: true });
    symlinkSync(resolve(root, ".npmrc"), join(prefix, ".npmrc"));
    run(["npm", "install", `${NODE_ADAPTER}@${version}`, "--legacy-peer-deps", "--include=optional", ...NPM_OPTIONS, ...networkOptions(), "--prefix", realpathSync(prefix)], `${NODE_ADAPTER} ${version}`, { cwd: prefix });
    writeFileSync(stamp, version);
  }
  return join(prefix, "node_modules", NODE_ADAPTER);
}

/** The newest major version of the Node.js adapter that accepts the project's SvelteKit. @param {string} directory */
function nodeAdapterVersion(directory) {
  const [major, minor] = String(manifestIn(findPackage("@sveltejs/kit", directory) ?? directory)?.version).split(".").map(Number);
  return major < 2 ? "1" : major === 2 && minor < 4 ? "3" : "5";
}

/** adapter-auto imports the adapter of the platform that it detects, and would add that to package.json if it did not find it. @param {string} directory @param {string} root @param {string} auto Its directory. @param {Build} build */
async function buildSvelteKit(directory, root, auto, build) {
  /** @type {{ adapters: { module: string, version?: string }[] }} */
  const { adapters } = await import(pathToFileURL(join(auto, "adapters.js")).href);
  const platform = PLATFORMS.find((one) => adapters.some(({ module }) => module === one.module));
  if (!platform) throw new BuildError(`this release of @sveltejs/adapter-auto cannot build a server for Node.js; update it, or use ${NODE_ADAPTER}`);
  const own = (/** @type {string} */ name) => [findPackage(name, directory)].find((path) => path && !realpathSync(path).includes("/.euston-sveltekit/"));
  if (own(platform.module)) {
    if (platform.module === NODE_ADAPTER) return build(platform.variables);
    throw new BuildError(`this release of @sveltejs/adapter-auto cannot build a server for Node.js while ${platform.module} is installed; update it, or use ${NODE_ADAPTER}`);
  }
  const installed = installNodeAdapter(directory, root, adapters.find(({ module }) => module === NODE_ADAPTER)?.version ?? nodeAdapterVersion(directory));
  const link = join(directory, "node_modules", platform.module);
  mkdirSync(dirname(link), { recursive: true });
  rmSync(link, { force: true });
  symlinkSync(installed, link);
  try {
    build(platform.variables);
  } finally {
    rmSync(link, { force: true });
  }
}

/** Nuxt and the others build such a server by themselves. @param {import("./workspace.mjs").Package} one @param {string} root The workspace's. @param {Build} build */
export async function buildServer(one, root, build) {
  const { directory } = one;
  if (Object.hasOwn(dependenciesOf(one), "next")) return buildNext(directory, root, build);
  const auto = settingsText(directory, /^(svelte|vite)\.config\.[cm]?[jt]s$/).includes("@sveltejs/adapter-auto") && findPackage("@sveltejs/adapter-auto", directory);
  return auto ? buildSvelteKit(directory, root, auto, build) : build({});
}
