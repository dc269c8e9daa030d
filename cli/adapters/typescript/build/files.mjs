// Copies the project's files into the image, for applications that read views or assets.

import { closeSync, copyFileSync, existsSync, mkdirSync, openSync, readdirSync, readSync, statSync, utimesSync } from "node:fs";
import { dirname, join } from "node:path";
import { warn } from "./report.mjs";

const LEFT_OUT = /^(\..*|node_modules|euston\.toml|.*\.(env|log)|env\..*|.*[.-]lock(b|\.json|\.yaml)?|.*-(wal|shm|journal))$/;
/** Each container gets a copy. */
const BYTES_ADVISED = 50 << 20;

/** Whether the file begins as a SQLite database or a private key does. @param {string} path */
function isPrivate(path) {
  const [file, start] = [openSync(path, "r"), Buffer.alloc(64)];
  readSync(file, start);
  closeSync(file);
  return /^(SQLite format 3|-----BEGIN [A-Z ]*PRIVATE KEY)/.test(start.toString("latin1"));
}

/** The files that the image gets, without links. @param {string} directory @returns {string[]} */
export function projectFiles(directory = ".") {
  return readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    const path = join(directory, entry.name);
    if (LEFT_OUT.test(entry.name) && entry.name !== ".well-known") return [];
    if (entry.isDirectory()) return existsSync(join(path, "pyvenv.cfg")) ? [] : projectFiles(path);
    return entry.isFile() && !isPrivate(path) ? [path] : [];
  });
}

/** @param {string} root The image's `/`. */
export function copyFiles(root) {
  for (const name of ["tmp", "app"]) mkdirSync(join(root, name), { recursive: true });
  let bytes = 0;
  for (const path of projectFiles()) {
    const [target, { size, mtime }] = [join(root, "app", path), statSync(path)];
    mkdirSync(dirname(target), { recursive: true });
    copyFileSync(path, target);
    utimesSync(target, mtime, mtime);
    bytes += size;
  }
  if (bytes > BYTES_ADVISED) warn(`the project's files have ${bytes >> 20} MiB, which each container copies; move those that it does not read out of the project`);
}
