// Decides how often the watchers of files scan.

const [PAUSE_MILLISECONDS_MIN, PAUSE_MILLISECONDS_MAX] = [200, 5000];
/** A pause is this many times as long as one scan of every watcher, so that together they take little of the process's time. */
const PAUSE_PER_SCAN = 50;

/** The watchers share one budget, because a library such as chokidar starts one for each file. */
export class ScanBudget {
  readonly #lastScans = new Map<object, number>();
  #total = 0;

  /** Records the duration of a watcher's scan, and returns its pause. Both are in milliseconds. */
  pauseAfter(watcher: object, duration: number): number {
    this.release(watcher);
    this.#lastScans.set(watcher, duration);
    this.#total += duration;
    return Math.min(Math.max(PAUSE_PER_SCAN * this.#total, PAUSE_MILLISECONDS_MIN), PAUSE_MILLISECONDS_MAX);
  }

  release(watcher: object): void {
    this.#total -= this.#lastScans.get(watcher) ?? 0;
    this.#lastScans.delete(watcher);
  }
}
