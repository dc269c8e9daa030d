// A trap or a 5xx response fails only a request and leaves the pod ready, so health also depends on the traffic.

import type { App } from "./apps";
import { percent } from "./format";
import type { Status } from "./status";
import { earlier, type Recorded, totals } from "./traffic";

const UNHEALTHY_SHARE = 0.5;
const WARNING_SHARE = 0.05;
/** How long the last requests decide about an application that receives no more. */
const MEMORY_SECONDS = 300;

/** 0 for the worst. */
export function rank({ tone }: Status): number {
  return ["bad", "warn", "good", "idle"].indexOf(tone);
}

/** Lowers the status of each application whose latest requests failed. */
export function withErrors(apps: App[], traffic: Recorded, now: number): App[] {
  const samples = [...earlier(traffic), ...traffic.history].filter(({ time }) => time > now - MEMORY_SECONDS);
  return apps.map((app) => {
    const latest = samples.findLast((sample) => totals(sample, app.workloads).requestsPerSecond > 0);
    const { requestsPerSecond, errorsPerSecond } = totals(latest, app.workloads);
    const share = latest ? errorsPerSecond / requestsPerSecond : 0;
    const status: Status = share >= UNHEALTHY_SHARE ? { label: "Unhealthy", tone: "bad" } : { label: "Errors", tone: "warn" };
    if (share < WARNING_SHARE || app.status.tone === "bad") return app;
    const problem = `${percent(errorsPerSecond, requestsPerSecond)} of the latest requests ended in a trap or a 5xx status. See the logs.`;
    return { ...app, status: rank(status) < rank(app.status) ? status : app.status, problem: [problem, app.problem].join("\n").trim() };
  });
}

/** Failing applications come first. The others stay in the order of their names, also when they scale to zero. */
export function failingFirst(apps: App[]): App[] {
  const order = (app: App): number => Math.min(2, rank(app.status));
  return apps.toSorted((a, b) => order(a) - order(b) || a.namespace.localeCompare(b.namespace) || a.name.localeCompare(b.name));
}
