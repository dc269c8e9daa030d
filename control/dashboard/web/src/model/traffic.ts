// Sums of request metrics.

import type { Rates, Ref, WorkloadMetrics } from "../api/types";

export interface Sample {
  /** Seconds since the Unix epoch. */
  time: number;
  workloads: Map<string, WorkloadMetrics>;
}

export interface Recorded {
  /** The page's own samples of the last minutes, oldest first. */
  history: Sample[];
  /** The cluster's samples of the last hour, each at the start of its minute. */
  minutes: Sample[];
}

export interface Totals extends Rates {
  queued: number;
  coldStarts: number;
  traps: number;
  /** Percentiles cannot be added, so these are the highest of the workloads. */
  p50?: number;
  p95?: number;
  p99?: number;
}

export function keyOf({ namespace, kind, name }: Ref): string {
  return `${namespace}/${kind}/${name}`;
}

export function refOf({ metadata, workload }: WorkloadMetrics): Ref {
  return { namespace: metadata.namespace ?? "", ...workload };
}

/** The totals of the given workloads, or of all. */
export function totals(sample: Sample | undefined, workloads?: Ref[]): Totals {
  const items = workloads?.flatMap((ref) => sample?.workloads.get(keyOf(ref)) ?? []) ?? [...(sample?.workloads.values() ?? [])];
  const result: Totals = { requestsPerSecond: 0, errorsPerSecond: 0, queued: 0, coldStarts: 0, traps: 0 };
  for (const item of items) {
    for (const field of ["requestsPerSecond", "errorsPerSecond", "queued", "coldStarts", "traps"] as const)
      result[field] += item[field] ?? 0;
    for (const field of ["p50", "p95", "p99"] as const) {
      if (item.latencySeconds) result[field] = Math.max(result[field] ?? 0, item.latencySeconds[field]);
    }
  }
  return result;
}

/** A sample for every minute since the one before the first request. `now` is when the items arrived, by the browser's clock. */
export function minutesOf(items: WorkloadMetrics[], now: number): Sample[] {
  const seconds = (timestamp: string): number => Date.parse(timestamp) / 1000;
  const byStart = new Map<number, Sample["workloads"]>();
  for (const item of items) {
    for (const { timestamp, ...figures } of item.history ?? []) {
      const workloads = byStart.get(seconds(timestamp)) ?? new Map();
      byStart.set(seconds(timestamp), workloads.set(keyOf(refOf(item)), { ...item, latencySeconds: undefined, ...figures }));
    }
  }
  const clusterNow = seconds(items[0]?.timestamp ?? "");
  const first = Math.min(...byStart.keys()) - 60;
  const samples = [];
  for (let start = Math.floor(clusterNow / 60) * 60; start >= Math.max(first, clusterNow - 3600); start -= 60)
    samples.unshift({ time: start + now - clusterNow, workloads: byStart.get(start) ?? new Map() });
  return samples;
}

/** The minutes before the page's own samples. */
export function earlier({ history, minutes }: Recorded): Sample[] {
  return minutes.filter(({ time }) => time < (history[0]?.time ?? Infinity));
}
