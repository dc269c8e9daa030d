// The descriptions of files.

import type { DescriptorStat, DescriptorType, MetadataHashValue, NewTimestamp } from "wasi:filesystem/types@0.2.12";
import { invalidArgument } from "./mounts.ts";

export type Time = Date | number | string;

/** WASI has no permissions or owners. */
const MODES: Record<string, number | undefined> = { directory: 0o40755, "regular-file": 0o100644, "symbolic-link": 0o120777 };

export class Entry {
  readonly #type: DescriptorType;

  static {
    for (const [name, type] of Object.entries({ isFile: "regular-file", isBlockDevice: "block-device", isCharacterDevice: "character-device", isFIFO: "fifo", isSocket: "socket" })) {
      const value = function (this: Entry): boolean {
        return this.#type === type;
      };
      Object.defineProperty(this.prototype, name, { value, writable: true, configurable: true });
    }
  }

  constructor(type: DescriptorType) {
    this.#type = type;
  }

  isDirectory(): boolean {
    return this.#type === "directory";
  }

  isSymbolicLink(): boolean {
    return this.#type === "symbolic-link";
  }
}

export class Dirent extends Entry {
  name = "";
  parentPath = "";

  get path(): string {
    return this.parentPath;
  }
}

export class Stats extends Entry {
  declare ino: number;
  declare atime: Date;
  declare mtime: Date;
}

export function toStats(status: DescriptorStat, identity: MetadataHashValue, isBigInt?: unknown): Stats {
  const number = isBigInt ? BigInt : Number;
  const stats = new Stats(status.type) as Stats & Record<string, unknown>;
  const fields = { dev: 0, mode: MODES[status.type] ?? 0, nlink: status.linkCount, uid: 0, gid: 0, rdev: 0, blksize: 4096, ino: BigInt.asUintN(53, identity.lower), size: status.size, blocks: (status.size + 511n) / 512n };
  for (const [name, value] of Object.entries(fields)) stats[name] = number(value);
  const changed = status.statusChangeTimestamp ?? status.dataModificationTimestamp;
  for (const [name, time] of Object.entries({ atime: status.dataAccessTimestamp, mtime: status.dataModificationTimestamp, ctime: changed, birthtime: changed })) {
    const nanoseconds = time ? time.seconds * 1_000_000_000n + BigInt(time.nanoseconds) : 0n;
    stats[name] = new Date(Number((stats[`${name}Ms`] = number(nanoseconds / 1_000_000n))));
    if (isBigInt) stats[`${name}Ns`] = nanoseconds;
  }
  return stats;
}

export function toTimestamp(time: Time): NewTimestamp {
  const milliseconds = time instanceof Date ? time.getTime() : Math.round(Number(time) * 1000);
  if (!Number.isFinite(milliseconds) || milliseconds < 0) throw invalidArgument("time", "a Date or a time in seconds");
  return { tag: "timestamp", val: { seconds: BigInt(Math.floor(milliseconds / 1000)), nanoseconds: (milliseconds % 1000) * 1e6 } };
}
