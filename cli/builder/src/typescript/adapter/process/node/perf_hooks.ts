// `node:perf_hooks`: jco-std's timeline, and measurements of the event loop.

import upstream from "#std/perf-hooks.js";
import { now, Timeout } from "../timers.ts";
import { activeMilliseconds, idle } from "../usage.ts";

type Utilization = { idle: number; active: number; utilization?: number };

/** Counts values by their first three digits, which bounds its size. */
class Histogram {
  readonly exceeds = 0;
  readonly #counts = new Map<number, number>();

  #sum(term: (value: number) => number): number {
    return [...this.#counts].reduce((sum, [value, count]) => sum + term(value) * count, 0);
  }

  get count(): number {
    return this.#sum(() => 1);
  }

  get min(): number {
    return Math.min(2 ** 63, ...this.#counts.keys());
  }

  get max(): number {
    return Math.max(0, ...this.#counts.keys());
  }

  get mean(): number {
    return this.#sum((value) => value) / this.count;
  }

  get stddev(): number {
    const { mean } = this;
    return Math.sqrt(this.#sum((value) => (value - mean) ** 2) / this.count);
  }

  percentile(percent: number): number {
    let rest = (this.count * percent) / 100;
    return [...this.#counts].sort(([a], [b]) => a - b).find(([, count]) => (rest -= count) <= 0)?.[0] ?? 0;
  }

  record(value: number | bigint): void {
    const rounded = Number(Number(value).toPrecision(3));
    this.#counts.set(rounded, (this.#counts.get(rounded) ?? 0) + 1);
  }

  reset(): void {
    this.#counts.clear();
  }
}

function monitorEventLoopDelay({ resolution = 10 } = {}): Histogram {
  const histogram = new Histogram();
  let timer: Timeout | undefined;
  return Object.assign(histogram, {
    enable(): boolean {
      if (timer) return false;
      let last: number | undefined;
      timer = new Timeout(() => (last !== undefined && histogram.record((now() - last) * 1e6), (last = now())), resolution, [], true).unref();
      return true;
    },
    disable(): boolean {
      const stopped = timer?.close();
      timer = undefined;
      return Boolean(stopped);
    },
  });
}

function eventLoopUtilization(first?: Utilization, second?: Utilization): Utilization {
  const [end, start] = first && second ? [first, second] : [{ idle: idle.milliseconds, active: activeMilliseconds() }, first];
  const [waited, active] = [end.idle - (start?.idle ?? 0), end.active - (start?.active ?? 0)];
  return { idle: waited, active, utilization: active / (waited + active) || 0 };
}

export const performance = upstream.performance;
for (const [name, value] of Object.entries({ now, eventLoopUtilization })) Object.defineProperty(performance, name, { value, writable: true, configurable: true });

export default { ...upstream, eventLoopUtilization, monitorEventLoopDelay, createHistogram: () => new Histogram() };
