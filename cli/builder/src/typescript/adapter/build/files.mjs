// Copies files of the project and its packages into the image, for applications that read views or assets.

import { closeSync, copyFileSync, existsSync, mkdirSync, openSync, readdirSync, readSync, realpathSync, statSync, utimesSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { warn } from "./report.mjs";
import { packageSettings } from "./settings.mjs";
import { imagePath } from "./sources.mjs";

export const OUTPUT = ".euston/build";
/** Has the digest of what app.wasm was made from. */
export const STAMP = ".euston/typescript-inputs";
const LEFT_OUT = /^(\.(?!well-known$).*|node_modules)$/;
const FILES_LEFT_OUT = /^(euston\.toml|.*\.(env|log)|env\..*(?<!\.[cm]?[jt]s)|.*[.-]lock(b|\.json|\.yaml)?|.*-(wal|shm|journal))$/;
/** Native libraries and declarations of types, which a released project keeps. */
const NEVER_LOADED = /\.(so(\.\d+)*|dylib|dll|d\.[cm]ts)$/;
/** Each container gets a copy. */
const BYTES_ADVISED = 50 << 20;

/** Whether the file is a SQLite database, or has a private key near its start, as a service account's JSON does. @param {string} path */
function isPrivate(path) {
  const [file, start] = [openSync(path, "r"), Buffer.alloc(4096)];
  readSync(file, start);
  closeSync(file);
  return /^SQLite format 3|-----BEGIN [A-Z ]*PRIVATE KEY/.test(start.toString("latin1"));
}

/** The files of an installed package that the image may get, without links. @param {string} directory @returns {string[]} */
export function packageFiles(directory) {
  return readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    const path = join(directory, entry.name);
    if (LEFT_OUT.test(entry.name)) return [];
    if (entry.isDirectory()) return existsSync(join(path, "pyvenv.cfg")) ? [] : packageFiles(path);
    return entry.isFile() && !FILES_LEFT_OUT.test(entry.name) && !isPrivate(path) ? [path] : [];
  });
}

/** Returns the file's size. @param {string} path @param {string} target */
function copy(path, target) {
  const { size, mtime } = statSync(path);
  mkdirSync(dirname(target), { recursive: true });
  copyFileSync(path, target);
  utimesSync(target, mtime, mtime);
  return size;
}

/** @param {string[]} files @param {string[]} [directories] Programs expect empty ones too, as for uploads. */
export function copyProject(files, directories = []) {
  for (const name of ["tmp", "app", ...directories.map((path) => join("app", path))]) mkdirSync(join(OUTPUT, "files", name), { recursive: true });
  const bytes = files.reduce((sum, path) => sum + copy(path, join(OUTPUT, "files", imagePath(path, true))), 0);
  if (bytes > BYTES_ADVISED) warn(`the project's files have ${bytes >> 20} MiB, which each container copies; move those that it does not read out of the project`);
}

/** @param {Iterable<string>} packages The directories of those whose files the image needs. @param {import("./listing.mjs").Listing} listing */
export function copiedFiles(packages, listing) {
  const { followsProject } = packageSettings();
  return [...packages].flatMap((directory) => {
    // A package of the workspace is a link into the project.
    const real = relative(".", realpathSync(directory));
    return packageFiles(directory).filter((path) => !/\.(map|md|node|ts)$|\/tests?\//.test(path) && !(followsProject && NEVER_LOADED.test(path)) && !listing.whyRefused(join(real, relative(directory, path))));
  });
}

/** Returns the files that the image has. Of two with the same place in it, that is the later one. @param {Iterable<string>} packages @param {import("./listing.mjs").Listing} listing */
export function copyPackages(packages, listing) {
  const sources = new Map(copiedFiles(packages, listing).map((path) => [imagePath(path, false), path]));
  for (const [target, path] of sources) copy(path, join(OUTPUT, "shared", target));
  return new Set(sources.values());
}
