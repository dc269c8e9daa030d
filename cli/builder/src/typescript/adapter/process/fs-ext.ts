// The package fs-ext, whose functions are native code.

import { lock, type LockKind } from "euston:files/unix@0.1.0";
import { subscribeDuration } from "wasi:clocks/monotonic-clock@0.2.12";
import { use } from "../node/fs/descriptors.ts";
import { hasCode, systemError } from "../node/fs/errors.ts";
import { missingMembers } from "../node/missing.ts";
import { later } from "./files.ts";
import { Timeout } from "./timers.ts";

const [LOCK_SH, LOCK_EX, LOCK_NB, LOCK_UN] = [1, 2, 4, 8];
const OPERATIONS: Record<string, number | undefined> = { sh: LOCK_SH, ex: LOCK_EX, shnb: LOCK_SH | LOCK_NB, exnb: LOCK_EX | LOCK_NB, un: LOCK_UN };
const KINDS: Record<number, LockKind | undefined> = { [LOCK_SH]: "shared", [LOCK_EX]: "exclusive", [LOCK_UN]: "unlocked" };
const PAUSE_MILLISECONDS_MAX = 16;

/** False if the caller must wait and try again. */
function tryLock(fd: number, given: string | number): boolean {
  const operation = OPERATIONS[given] ?? Number(given);
  const kind = KINDS[operation & ~LOCK_NB];
  if (!kind) throw systemError("invalid", "flock");
  try {
    return use(fd, "flock", (file) => lock(file, kind)), true;
  } catch (error) {
    if (operation & LOCK_NB || !hasCode(error, "EAGAIN")) throw error;
    return false;
  }
}

function flock(fd: number, operation: string | number, done: (error: unknown) => void = () => {}): void {
  const attempt = (pause: number): void => {
    try {
      if (tryLock(fd, operation)) later(done, null);
      else void new Timeout(attempt, pause, [Math.min(2 * pause, PAUSE_MILLISECONDS_MAX)]);
    } catch (error) {
      later(done, error);
    }
  };
  attempt(1);
}

function flockSync(fd: number, operation: string | number): void {
  for (let pause = 1; !tryLock(fd, operation); pause = Math.min(2 * pause, PAUSE_MILLISECONDS_MAX)) {
    const timer = subscribeDuration(BigInt(pause * 1e6));
    timer.block();
    timer[Symbol.dispose]();
  }
}

export default { ...missingMembers("fs-ext", "fcntl fcntlSync seek seekSync statVFS"), flock, flockSync, constants: { LOCK_SH, LOCK_EX, LOCK_NB, LOCK_UN } };
