// The synchronous calls of `node:fs` that copy files.

import { dirname, join, resolve } from "node:path";
import { unix } from "#mode/files.ts";
import { codedError } from "#std/errors/core.js";
import { validateInteger } from "#std/internal/validation.js";
import { notSupported } from "../missing.ts";
import { type Options, read, withFile, write } from "./descriptors.ts";
import { between, systemError } from "./errors.ts";
import { at, type Path, textOf } from "./mounts.ts";
import { IF_PRESENT, pathCalls } from "./paths.ts";
import type { Stats } from "./stats.ts";

const [COPYFILE_EXCL, COPYFILE_FICLONE_FORCE] = [1, 4];
const { stat, lstat, mkdir, readdir, readlink, realpath, symlink, unlink, utimes } = pathCalls;

function isSame(one: Stats, other?: Stats): boolean {
  return one.ino === other?.ino && one.dev === other.dev;
}

function copyMode({ mode }: Stats, to: Path): void {
  at(to, "chmod", (mount, relative) => unix?.setMode(mount, relative, mode & 0o7777));
}

function copyFile(from: Path, to: Path, given?: number | null): void {
  const flags = given ?? 0;
  between("copyfile", textOf(from, "src"), textOf(to, "dest"), () => {
    validateInteger(flags, "mode", 0, 7);
    const status = stat(from) as Stats;
    if (status.isDirectory() || flags & COPYFILE_FICLONE_FORCE) throw systemError(status.isDirectory() ? "is-directory" : "unsupported", "copyfile");
    if (!(flags & COPYFILE_EXCL) && isSame(status, stat(to, IF_PRESENT))) return;
    const part = new Uint8Array(65_536);
    withFile(from, "r", (source) => withFile(to, flags & COPYFILE_EXCL ? "wx" : "w", (target) => {
      copyMode(status, to);
      for (let count = read(source, part); count > 0; count = read(source, part)) write(target, part, 0, count);
    }));
  });
}

function cp(source: Path, target: Path, options: Options & { filter?: (from: string, to: string) => unknown } = {}): void {
  const [from, to] = [textOf(source, "src"), textOf(target, "dest")];
  const isWanted = !options.filter || options.filter(from, to);
  if (isWanted instanceof Promise) throw notSupported("an asynchronous filter of fs.cp");
  if (!isWanted) return;

  const refusal = (code: string, reason: string): Error => codedError(new Error(`Cannot copy ${from} to ${to}: ${reason}`), code as never);
  const describe = options.dereference ? stat : lstat;
  const [status, existing] = [describe(from) as Stats, describe(to, IF_PRESENT)];
  if (isSame(status, existing) || resolve(to).startsWith(`${resolve(from)}/`)) throw refusal("ERR_FS_CP_EINVAL", "the source contains the destination");
  if (existing && existing.isDirectory() !== status.isDirectory()) throw refusal(status.isDirectory() ? "ERR_FS_CP_DIR_TO_NON_DIR" : "ERR_FS_CP_NON_DIR_TO_DIR", "only one is a directory");
  if (status.isDirectory() && !options.recursive) throw refusal("ERR_FS_EISDIR", "a directory needs the option recursive");
  mkdir(dirname(to), { recursive: true });

  if (status.isDirectory()) {
    if (`${realpath(dirname(to))}/`.startsWith(`${realpath(from)}/`)) throw refusal("ERR_FS_CP_EINVAL", "the source contains the destination");
    if (!existing) mkdir(to);
    for (const name of readdir(from) as string[]) cp(join(from, name), join(to, name), options);
    if (!existing) copyMode(status, to);
  } else if (status.isSymbolicLink()) {
    if (existing?.isSymbolicLink()) unlink(to);
    symlink(options.verbatimSymlinks ? readlink(from) : resolve(dirname(from), readlink(from) as string), to);
  } else if (!existing || options.force !== false) {
    if (existing) unlink(to);
    copyFile(from, to, options.mode as number);
    if (options.preserveTimestamps) utimes(to, status.atime, status.mtime);
  } else if (options.errorOnExist) throw refusal("ERR_FS_CP_EEXIST", "the destination exists");
}

export const copyCalls = { copyFile, cp };
