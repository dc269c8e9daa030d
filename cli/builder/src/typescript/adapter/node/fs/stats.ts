// The descriptions of files.

import { unix } from "#mode/files.ts";
import { invalidArgType } from "#std/errors/core.js";
import type { Status } from "euston:files/unix@0.1.0";
import type { Datetime, Descriptor, DescriptorType, NewTimestamp } from "wasi:filesystem/types@0.2.12";
import { needHost } from "../../runtime/snapshot.ts";
import { notSupported } from "../missing.ts";

export type Time = Date | number | string;

export const BLOCK_BYTES = 4096n;
const [S_IFMT, SECOND] = [0o170000, 1_000_000_000n];
/** WASI has no permissions, so a handler reports the usual ones. */
const MODES: Record<DescriptorType, number> = { directory: 0o40755, "regular-file": 0o100644, "symbolic-link": 0o120777, "block-device": 0o60660, "character-device": 0o20666, fifo: 0o10644, socket: 0o140755, unknown: 0o644 };
const TESTS = { isFile: "regular-file", isDirectory: "directory", isSymbolicLink: "symbolic-link", isBlockDevice: "block-device", isCharacterDevice: "character-device", isFIFO: "fifo", isSocket: "socket" } as const;

export const DEVICE: Status = { device: 0n, inode: 0n, links: 1n, size: 0n, blocks: 0n, accessed: 0n, modified: 0n, changed: 0n, mode: MODES["character-device"] };

let owner: { uid: number; gid: number } | undefined;

abstract class Entry {
  declare isDirectory: () => boolean;
  declare isSymbolicLink: () => boolean;

  static {
    for (const [name, type] of Object.entries(TESTS)) {
      const value = function (this: Entry): boolean {
        return this._is(type);
      };
      Object.defineProperty(this.prototype, name, { value, writable: true, configurable: true });
    }
  }

  abstract _is(type: DescriptorType): boolean;
}

export class Dirent extends Entry {
  readonly #type: DescriptorType;
  name: string;
  parentPath: string;

  constructor(name: string, type: DescriptorType, parentPath: string) {
    super();
    this.#type = type;
    this.name = name;
    this.parentPath = parentPath;
  }

  get path(): string {
    return this.parentPath;
  }

  _is(type: DescriptorType): boolean {
    return this.#type === type;
  }
}

export class Stats extends Entry {
  declare dev: number;
  declare ino: number;
  declare mode: number;
  declare atime: Date;
  declare mtime: Date;

  _is(type: DescriptorType): boolean {
    return (Number(this.mode) & S_IFMT) === (MODES[type] & S_IFMT);
  }
}

function nanosecondsOf(time?: Datetime): bigint {
  return time ? time.seconds * SECOND + BigInt(time.nanoseconds) : 0n;
}

/** An empty path means `base` itself. */
export function statusOf(base: Descriptor, path = "", symlinkFollow = true): Status {
  if (unix) return unix.stat(base, path, symlinkFollow);
  const [status, identity] = path ? [base.statAt({ symlinkFollow }, path), base.metadataHashAt({ symlinkFollow }, path)] : [base.stat(), base.metadataHash()];
  const [accessed, modified, changed] = [status.dataAccessTimestamp, status.dataModificationTimestamp, status.statusChangeTimestamp ?? status.dataModificationTimestamp].map(nanosecondsOf);
  return { device: 0n, inode: BigInt.asUintN(53, identity.lower), links: status.linkCount, size: status.size, blocks: (status.size + 511n) / 512n, accessed, modified, changed, mode: MODES[status.type] };
}

export function toStats(status: Status, isBigInt?: unknown): Stats {
  const number = isBigInt ? BigInt : Number;
  const stats = new Stats() as Stats & Record<string, unknown>;
  needHost("the user's identity");
  const { uid, gid } = (owner ??= unix?.user() ?? { uid: 0, gid: 0 });
  const fields = { dev: status.device, mode: status.mode, nlink: status.links, uid, gid, rdev: 0, blksize: BLOCK_BYTES, ino: status.inode, size: status.size, blocks: status.blocks };
  for (const [name, value] of Object.entries(fields)) stats[name] = number(value);
  for (const [name, time] of Object.entries({ atime: status.accessed, mtime: status.modified, ctime: status.changed, birthtime: status.changed })) {
    const milliseconds = (stats[`${name}Ms`] = isBigInt ? time / 1_000_000n : Number(time / SECOND) * 1000 + Number(time % SECOND) / 1e6);
    stats[name] = new Date(Math.round(Number(milliseconds)));
    if (isBigInt) stats[`${name}Ns`] = time;
  }
  return stats;
}

/** As in Node.js, a negative number means the present. */
export function toTimestamp(time: Time): NewTimestamp {
  const seconds = time instanceof Date ? time.getTime() / 1000 : typeof time === "string" ? Number(time) : time;
  if (!Number.isFinite(seconds)) throw invalidArgType("time", ["Date", "Time in seconds"], time);
  if (seconds < 0 && typeof time !== "number") throw notSupported("a file time before 1970");
  const microseconds = Math.round(seconds * 1e6);
  return seconds < 0 ? { tag: "now" } : { tag: "timestamp", val: { seconds: BigInt(Math.floor(microseconds / 1e6)), nanoseconds: (microseconds % 1e6) * 1000 } };
}
