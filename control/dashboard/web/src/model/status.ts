// The state of pods, nodes, databases and Triggers, and the reasons for it.

import type { Condition, ContainerStatus, Database, Node, Pod, Subscription, Termination } from "../api/types";

export interface Status {
  label: string;
  tone: "good" | "warn" | "bad" | "idle";
}

export function condition(object: { status?: { conditions?: Condition[] } }, type: string): Condition | undefined {
  return object.status?.conditions?.find((entry) => entry.type === type);
}

export function isTrue(object: { status?: { conditions?: Condition[] } }, type: string): boolean {
  return condition(object, type)?.status === "True";
}

export function containerStatuses(pod: Pod): ContainerStatus[] {
  return [...(pod.status?.initContainerStatuses ?? []), ...(pod.status?.containerStatuses ?? [])];
}

export function restarts(pod: Pod): number {
  return containerStatuses(pod).reduce((sum, status) => sum + status.restartCount, 0);
}

const STARTING = ["ContainerCreating", "PodInitializing"];

export function podStatus(pod: Pod): Status {
  const phase = pod.status?.phase ?? "Pending";
  if (pod.metadata.deletionTimestamp) return { label: "Terminating", tone: "idle" };
  if (phase === "Succeeded") return { label: "Completed", tone: "idle" };
  if (pod.status?.reason) return { label: pod.status.reason, tone: "bad" };
  for (const { state } of containerStatuses(pod)) {
    const reason = state?.waiting?.reason;
    if (reason) return { label: reason, tone: STARTING.includes(reason) ? "warn" : "bad" };
    if (state?.terminated?.exitCode) return { label: state.terminated.reason ?? "Error", tone: "bad" };
  }
  if (phase === "Running") return isTrue(pod, "Ready") ? { label: phase, tone: "good" } : { label: "Not ready", tone: "warn" };
  return { label: phase, tone: phase === "Failed" ? "bad" : "warn" };
}

export function databaseStatus(database: Database): Status {
  if (database.metadata.deletionTimestamp) return { label: "Terminating", tone: "idle" };
  if (isTrue(database, "Ready")) return { label: "Ready", tone: "good" };
  const reason = condition(database, "Ready")?.reason;
  return reason ? { label: reason, tone: "bad" } : { label: "Pending", tone: "warn" };
}

export interface Problem {
  title: string;
  detail?: string;
}

/** Why a pod is not running or not ready. Empty if it is, or if it has completed. */
export function podProblems(pod: Pod): Problem[] {
  if (pod.status?.phase === "Succeeded" || isTrue(pod, "Ready")) return [];
  const problems: Problem[] = pod.status?.reason ? [{ title: pod.status.reason, detail: pod.status.message }] : [];
  for (const { name, state, lastState, ready } of containerStatuses(pod)) {
    const ended: Termination | undefined = state?.terminated ?? lastState?.terminated;
    if (ready || state?.terminated?.exitCode === 0) continue;
    if (ended) problems.push({ title: `${name} exited with code ${ended.exitCode} (${ended.reason ?? "Error"})`, detail: ended.message });
    if (state?.waiting) problems.push({ title: `${name} is waiting: ${state.waiting.reason ?? "Unknown"}`, detail: state.waiting.message });
  }
  if (problems.length) return problems;
  const unmet = ["PodScheduled", "Initialized", "Ready"]
    .map((type) => condition(pod, type))
    .find((entry) => entry && entry.status !== "True");
  if (unmet) return [{ title: unmet.reason ?? `${unmet.type} is ${unmet.status}`, detail: unmet.message }];
  return [{ title: pod.spec.nodeName ? `Waiting for the node ${pod.spec.nodeName}` : "Waiting for the scheduler" }];
}

export function nodeStatus(node: Node): Status {
  if (!isTrue(node, "Ready")) return { label: "NotReady", tone: "bad" };
  const pressure = ["MemoryPressure", "DiskPressure", "PIDPressure"].find((type) => isTrue(node, type));
  if (pressure) return { label: pressure, tone: "warn" };
  return node.spec?.unschedulable ? { label: "Cordoned", tone: "warn" } : { label: "Ready", tone: "good" };
}

/** `detail` is the cause of a status that is not good. */
export function subscriptionStatus(subscription: Subscription): Status & { detail?: string } {
  const ready = condition(subscription, "Ready");
  const { backlog, deadLetters, lastError } = subscription.status?.queue ?? {};
  if (ready?.status === "False") return { label: ready.reason ?? "Not ready", tone: "bad", detail: ready.message };
  if (ready?.status !== "True") return { label: "Pending", tone: "warn", detail: ready?.message };
  if (deadLetters) return { label: "Dead letters", tone: "bad", detail: lastError };
  return backlog ? { label: "Delivering", tone: lastError ? "warn" : "good", detail: lastError } : { label: "Ready", tone: "good" };
}
