// An application is a workload, a Knative Service with the Deployments of its revisions, or a CronJob with its Jobs.

import type { CronJob, KnativeService, Ref, Resource, Selector, Template, Workload } from "../api/types";
import { condition, isTrue, type Status } from "./status";

export const APP_KINDS = ["Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "KnativeService"] as const;
export type AppKind = (typeof APP_KINDS)[number];
export const KNATIVE_SERVICE = "serving.knative.dev/service";
export const DEPLOY_LABEL = "euston.dev/deploy";
const ROLLOUT_CHECK = "RolloutCheck";
export const SCALE_TO_ZERO = "euston.dev/scale-to-zero";

export interface App extends Ref {
  kind: AppKind;
  object: Resource;
  template: Template;
  ready: number;
  desired: number;
  status: Status;
  /** The controller's explanation of a failure. */
  problem?: string;
  /** The label selector of its pods and revisions. */
  selector: string;
  /** The workloads under which its traffic is counted. */
  workloads: Ref[];
  paused?: boolean;
  knative?: KnativeService["status"];
  /** The SpinApp that owns it, and undoes changes to it. */
  spinApp?: string;
  /** The Jobs are sorted newest first. */
  cron?: CronJob["spec"] & { jobs: App[] };
}

export function kindName(kind: string): string {
  return kind === "KnativeService" ? "Knative Service" : kind;
}

/** `NAMESPACE/NAME` of the Knative Service that a Deployment belongs to. */
export function serviceOf({ metadata }: Resource): string {
  return `${metadata.namespace}/${metadata.labels?.[KNATIVE_SERVICE] ?? ""}`;
}

/** Whether the annotations of a pod template name a database of its namespace. */
export function usesDatabase({ metadata }: Template, name: string): boolean {
  const {
    "euston.dev/replicated-data": application,
    "euston.dev/databases": shared,
    "euston.dev/local-data": local,
  } = metadata?.annotations ?? {};
  if (!application || local === "true") return false;
  // A name that is no DNS label is shortened and gets a hash, which is not compared.
  const isOwn =
    application.includes(".") || application.length > 63
      ? /^([^.]*)-[0-9a-f]{10}\./.exec(name)?.[1] === application.replaceAll(".", "-").slice(0, 52)
      : name.startsWith(`${application}.`);
  return isOwn || (shared ?? "").split(",").some((pair) => pair.split("=")[1]?.trim() === name);
}

function selectorText({ matchLabels = {}, matchExpressions = [] }: Selector = {}): string {
  const expressions = matchExpressions.map(({ key, operator, values = [] }) => {
    if (operator === "Exists") return key;
    return operator === "DoesNotExist" ? `!${key}` : `${key} ${operator.toLowerCase()} (${values.join()})`;
  });
  return [...Object.entries(matchLabels).map(([key, value]) => `${key}=${value}`), ...expressions].join();
}

function statusOf(kind: AppKind, workload: Workload, ready: number, desired: number): Status {
  if (kind === "Job") {
    if (isTrue(workload, "Failed")) return { label: "Failed", tone: "bad" };
    return isTrue(workload, "Complete") ? { label: "Complete", tone: "idle" } : { label: "Running", tone: "good" };
  }
  const { metadata, status = {} } = workload;
  if (desired === 0) return { label: metadata.annotations?.[SCALE_TO_ZERO] ? "Scaled to zero" : "No replicas", tone: "idle" };
  if (ready === 0) return { label: "Unavailable", tone: "bad" };
  const check = condition(workload, ROLLOUT_CHECK)?.reason;
  if (check === "Checking") return { label: "Checking the rollout", tone: "warn" };
  if (check === "RolledBack") return { label: "Rolled back", tone: "warn" };
  const updated = status.updatedReplicas ?? status.updatedNumberScheduled ?? 0;
  if (updated < desired || status.observedGeneration !== metadata.generation) return { label: "Updating", tone: "warn" };
  if (ready < desired) return { label: "Degraded", tone: "warn" };
  return condition(workload, "Progressing")?.status === "False"
    ? { label: "Rollout failed", tone: "bad" }
    : { label: "Healthy", tone: "good" };
}

export function ofWorkload(kind: AppKind, object: Workload): App {
  const { metadata, spec, status = {} } = object;
  const ref = { namespace: metadata.namespace ?? "", kind, name: metadata.name };
  const ready = status.readyReplicas ?? status.numberReady ?? status.succeeded ?? 0;
  const desired = spec.replicas ?? status.desiredNumberScheduled ?? spec.completions ?? 1;
  const failure = status.conditions?.find((entry) =>
    ["ReplicaFailure=True", "Failed=True", "Progressing=False", `${ROLLOUT_CHECK}=False`].includes(`${entry.type}=${entry.status}`),
  );
  return {
    ...ref,
    object,
    template: spec.template,
    ready,
    desired,
    status: statusOf(kind, object, ready, desired),
    problem: failure?.message,
    selector: selectorText(spec.selector),
    workloads: [ref],
    paused: spec.paused,
    spinApp: metadata.ownerReferences?.find((owner) => owner.controller && owner.kind === "SpinApp")?.name,
  };
}

export function ofCronJob(object: CronJob, all: Workload[]): App {
  const { name, namespace = "", uid } = object.metadata;
  const created = (job: Workload): string => job.metadata.creationTimestamp ?? "";
  const jobs = all
    .filter((job) => job.metadata.ownerReferences?.some((owner) => owner.uid === uid))
    .sort((a, b) => created(b).localeCompare(created(a)))
    .map((job) => ofWorkload("Job", job));
  const running = jobs.filter((job) => job.status.label === "Running");
  const finished = jobs.find((job) => !running.includes(job));
  const failed = finished?.status.tone === "bad" ? finished : undefined;
  let status: Status = { label: running.length ? "Running" : "Scheduled", tone: "good" };
  if (failed) status = { label: "Last run failed", tone: "bad" };
  if (object.spec.suspend) status = { label: "Suspended", tone: "idle" };
  return {
    namespace,
    kind: "CronJob",
    name,
    object,
    template: object.spec.jobTemplate.spec.template,
    ready: running.length,
    desired: running.length,
    status,
    problem: failed && `${failed.name}: ${failed.problem ?? "failed"}`,
    selector: "",
    workloads: jobs.flatMap((job) => job.workloads),
    cron: { ...object.spec, jobs },
  };
}

export function ofKnative(object: KnativeService, deployments: Workload[]): App {
  const { name, namespace = "" } = object.metadata;
  const parts = deployments.filter((item) => serviceOf(item) === `${namespace}/${name}`).map((item) => ofWorkload("Deployment", item));
  const sum = (field: "ready" | "desired"): number => parts.reduce((total, part) => total + part[field], 0);
  const readiness = condition(object, "Ready");
  let status: Status = sum("desired") ? { label: "Healthy", tone: "good" } : { label: "Scaled to zero", tone: "idle" };
  if (readiness?.status !== "True")
    status = readiness?.status === "False" ? { label: "Failed", tone: "bad" } : { label: "Updating", tone: "warn" };
  return {
    namespace,
    kind: "KnativeService",
    name,
    object,
    template: object.spec.template,
    ready: sum("ready"),
    desired: sum("desired"),
    status,
    problem: readiness?.status === "False" ? readiness.message : undefined,
    selector: `${KNATIVE_SERVICE}=${name}`,
    workloads: parts.flatMap((part) => part.workloads),
    knative: object.status ?? {},
  };
}
