// Builds a process. The project's code is in files of the image, so an edit changes neither app.wasm nor shared/.

import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, realpathSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join, relative, resolve } from "node:path";
import { copiedFiles, copyPackages, copyProject, OUTPUT, STAMP } from "../files.mjs";
import { ADAPTER, digest, readIfPresent } from "../install.mjs";
import { installIntl, intlDigest } from "../intl/pack.mjs";
import { COMPONENT_FILES } from "../nest.mjs";
import { INSTALLED } from "../packages/state.mjs";
import { dependenciesOf } from "../packages/workspace.mjs";
import { say, warn } from "../report.mjs";
import { packageSettings } from "../settings.mjs";
import { BundledServer } from "./bundled.mjs";
import { Graph } from "./graph.mjs";
import { plan } from "./plan.mjs";
import { NO_READS, snapshot } from "./snapshot.mjs";
import { mentioned, startVariables } from "./variables.mjs";

const SHARED_STAMP = ".euston/typescript-shared";
const READS = ".euston/typescript-variables";
const LIBRARIES = ".euston/typescript-libraries";
const NAMED_MAX = 5;

/** The variables that mattered to the last snapshot. @param {string[]} variables */
function readByPackages(variables) {
  /** @type {import("./snapshot.mjs").Reads} */
  const { names, patterns } = JSON.parse(readIfPresent(READS) || "null") ?? NO_READS;
  return variables.filter((name) => names.includes(name) || patterns.some((pattern) => new RegExp(pattern, "i").test(name)));
}

/** @param {string[]} directories Of the adapter. */
function adapterDigest(...directories) {
  const files = directories.flatMap((name) => readdirSync(join(ADAPTER, name), { recursive: true, encoding: "utf8" }).map((path) => join(ADAPTER, name, path)));
  return digest(...files.filter((path) => /\.(mjs|ts|wit)$/.test(path)).sort().map((path) => readFileSync(path)));
}

/** An unchanged file keeps its modification time. @param {string} path @param {Buffer} bytes */
function update(path, bytes) {
  if (!existsSync(path) || !readFileSync(path).equals(bytes)) writeFileSync(path, bytes);
}

/**
 * Writes an archive that process/catalogue.ts reads.
 * @param {string} directory @param {Graph} graph @param {string[]} paths @param {Set<string>} copied The files that the image also has as they are. @param {object} [more]
 */
function writeArchive(directory, graph, paths, copied, more) {
  const patches = paths.map((path) => (copied.has(path) ? graph.unit(path).patch : undefined));
  const parts = paths.map((path, index) => (patches[index] ? Buffer.from(JSON.stringify(patches[index])) : graph.read(path)));
  let end = 0;
  const modules = Object.fromEntries(paths.map((path, index) => [path, { ...graph.describe(path), start: end, end: (end += parts[index].length), isInFile: patches[index] && true }]));
  mkdirSync(join(OUTPUT, directory), { recursive: true });
  update(join(OUTPUT, directory, "code"), Buffer.concat(parts));
  update(join(OUTPUT, directory, "index.json"), Buffer.from(JSON.stringify({ modules, ...more })));
}

/** The project's scripts can edit a package without an installation, and a workspace's packages change with the project. @param {string[]} readers @param {import("../listing.mjs").Listing} listing */
function readersDigest(readers, listing) {
  return packageSettings().followsProject ? digest(copiedFiles(readers, listing).map((path) => digest(path, readFileSync(path))).join()) : "";
}

/**
 * The variables of `npm start` for the entry. A released project gets a warning in their place.
 * @param {import("../packages/workspace.mjs").Layout} layout @param {string[]} modules The project's. @param {string[]} variables The deployment's.
 */
function entryDefaults(layout, modules, variables) {
  const defaults = startVariables(layout);
  if (packageSettings().followsProject) return defaults;
  const unset = mentioned(Object.keys(defaults).filter((name) => !variables.includes(name)), modules.map(readIfPresent));
  if (unset.length > 0) warn(`the project uses ${unset.join(", ")}, which \`npm start\` sets. The entry gets such variables only with \`install = "project"\` under [packages] in euston.toml`);
  return {};
}

/** Runs `make` unless the result was made from the same inputs. @param {string} result @param {string} stamp @param {() => string} inputs @param {() => unknown} make */
async function unlessCurrent(result, stamp, inputs, make) {
  if (existsSync(join(OUTPUT, result)) && readIfPresent(stamp) === inputs()) return;
  rmSync(stamp, { force: true });
  await make();
  writeFileSync(stamp, inputs());
}

/**
 * Returns the paths of the modules that the entry and the commands import.
 * @param {string} given The entry file. @param {import("../packages/workspace.mjs").Layout} layout
 * @param {import("../listing.mjs").Listing} listing @param {string} toolchain @param {(name: string) => Promise<any>} load @param {string[]} variables
 */
export async function buildProcess(given, layout, listing, toolchain, load, variables) {
  const entry = relative(".", realpathSync(given));
  const { files, directories, optional } = listing;
  const contents = (/** @type {RegExp} */ pattern) => files.filter((path) => pattern.test(path)).map(readIfPresent);
  const tools = digest(toolchain, adapterDigest("build"));
  const installed = readIfPresent(INSTALLED);
  const server = packageSettings().followsProject ? BundledServer.of(entry, (name) => layout.packages.some((one) => Object.hasOwn(dependenciesOf(one), name))) : undefined;
  const graph = new Graph(load, digest(tools, installed, server ? entry : "", ...contents(/(^|\/)(package|[jt]sconfig[^/]*)\.json$/)), listing, server);
  let planned;
  try {
    planned = await plan(graph, entry, layout, JSON.parse(process.env.EUSTON_COMMANDS || "[]"));
  } finally {
    await graph.close(planned !== undefined);
  }
  const { project, snapshot: candidates, preload, readers, interfaces, needsSockets, names } = planned;
  const fingerprint = (/** @type {string[]} */ paths) => JSON.stringify(paths.map((path) => [path, graph.unit(path).digest, graph.describe(path)]));

  mkdirSync(OUTPUT, { recursive: true });
  const hasIntl = planned.needsIntl || variables.includes("TZ");
  const defaults = entryDefaults(layout, project.filter((path) => planned.certain.includes(path)), variables);
  const settings = {
    entry,
    directory: join("/app", layout.start),
    // Its value is usually the default, which a container checks when it starts.
    variables: [...new Set([...variables, ...Object.keys(defaults)])].filter((name) => name !== "NODE_ENV"),
    preload,
    interfaces,
    hasSockets: needsSockets || variables.includes("NODE_EXTRA_CA_CERTS"),
    connectsOutside: packageSettings().followsProject,
    hasIntl,
    hasServer: process.env.EUSTON_WORKER !== "1",
  };
  const runtime = [adapterDigest("euston", "node", "process", "runtime"), ...["host.wit", ...COMPONENT_FILES].map((name) => readFileSync(join(ADAPTER, name)))];
  const inputs = () => digest(tools, ...runtime, JSON.stringify({ ...settings, variables: readByPackages(settings.variables) }), fingerprint(candidates.toSorted()), ...contents(/^wit\/.*\.wit$/));
  await unlessCurrent("app.wasm", STAMP, inputs, async () => {
    say(`compiling the packages of ${given}`);
    const work = resolve(mkdtempSync(".euston/typescript-work-"));
    try {
      const { reads, libraries } = await snapshot(work, toolchain, await load("esbuild"), graph, candidates, planned.imported, settings);
      writeFileSync(LIBRARIES, JSON.stringify(libraries));
      writeFileSync(READS, JSON.stringify(reads));
      renameSync(join(work, "app.wasm"), join(OUTPUT, "app.wasm"));
    } finally {
      rmSync(work, { recursive: true });
    }
  });
  const libraries = new Set(JSON.parse(readFileSync(LIBRARIES, "utf8")));
  const shared = [...planned.shared, ...candidates.filter((path) => !libraries.has(path))].sort();
  const sharedInputs = digest(tools, installed, readers.join(), readersDigest(readers, listing), fingerprint(shared), hasIntl ? intlDigest() : "");
  await unlessCurrent("shared/compiled-packages", SHARED_STAMP, () => sharedInputs, async () => {
    rmSync(join(OUTPUT, "shared"), { recursive: true, force: true });
    const copied = copyPackages(readers, listing);
    if (hasIntl) cpSync(installIntl(await load("esbuild")), join(OUTPUT, "shared/intl"), { recursive: true, preserveTimestamps: true });
    writeArchive("shared/compiled-packages", graph, shared, copied);
  });
  rmSync(join(OUTPUT, "files/app"), { recursive: true, force: true });
  const left = new Set([...optional].filter((path) => !graph.units.has(path)));
  if (left.size > 0) say(`.dockerignore excludes ${[...left].slice(0, NAMED_MAX).join(", ")}${left.size > NAMED_MAX ? ` and ${left.size - NAMED_MAX} more` : ""}`);
  const copied = files.filter((path) => !left.has(path));
  copyProject(copied, directories);
  // In a released project, a file that the container mounts over a script has no effect.
  writeArchive("files/compiled", graph, project, new Set(packageSettings().followsProject ? copied : []), { ...names, entryDefaults: defaults });
  return planned.certain;
}
