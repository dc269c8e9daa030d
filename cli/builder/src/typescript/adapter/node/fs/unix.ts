// The synchronous calls of `node:fs` that need more than WASI.

import { unix } from "#mode/files.ts";
import { validateInteger } from "#std/internal/validation.js";
import type { Descriptor } from "wasi:filesystem/types@0.2.12";
import { missingMembers } from "../missing.ts";
import { type Options, use } from "./descriptors.ts";
import { systemError } from "./errors.ts";
import { modeOf } from "./modes.ts";
import { at, type Path, textOf } from "./mounts.ts";
import { BLOCK_BYTES } from "./stats.ts";

const UNCHANGED_ID = 2 ** 32 - 1;

function callsOn(host: NonNullable<typeof unix>): object {
  function setMode(given: unknown): (base: Descriptor, relative: string) => void {
    const mode = modeOf(given);
    return (base, relative) => host.setMode(base, relative, mode);
  }

  /** The container's user owns every file, and cannot give one to another user. */
  function setOwner(syscall: string, target: Path | number, uid: number, gid: number): void {
    validateInteger(uid, "uid", -1, UNCHANGED_ID);
    validateInteger(gid, "gid", -1, UNCHANGED_ID);
    const path = syscall === "fchown" ? undefined : textOf(target as Path);
    if (path === undefined) use(target as number, syscall, () => {});
    else at(path, syscall, (mount, relative) => host.stat(mount, relative, syscall === "chown"));
    const own = host.user();
    if (![own.uid, UNCHANGED_ID].includes(uid >>> 0) || ![own.gid, UNCHANGED_ID].includes(gid >>> 0)) throw systemError("not-permitted", syscall, path);
  }

  return {
    ...Object.fromEntries(["chown", "fchown", "lchown"].map((name) => [name, setOwner.bind(undefined, name)])),
    chmod: (path: Path, mode: unknown): void => at(textOf(path), "chmod", setMode(mode)),
    fchmod(fd: number, mode: unknown): void {
      const change = setMode(mode);
      use(fd, "fchmod", (file) => change(file, ""));
    },
    statfs(path: Path, options?: Options): object {
      const { type, bytes, freeBytes, files, freeFiles } = at(path, "statfs", (mount, relative) => {
        host.stat(mount, relative, true);
        return { ...host.space(mount), type: host.fileSystemType(mount) };
      });
      const number = options?.bigint ? BigInt : Number;
      const free = number(freeBytes / BLOCK_BYTES);
      return { type: number(type), bsize: number(BLOCK_BYTES), frsize: number(BLOCK_BYTES), blocks: number(bytes / BLOCK_BYTES), bfree: free, bavail: free, files: number(files), ffree: number(freeFiles) };
    },
  };
}

export const unixCalls = unix ? callsOn(unix) : missingMembers("fs", "chmod fchmod chown fchown lchown statfs", 'it needs mode = "process" under [sandbox] in euston.toml');
