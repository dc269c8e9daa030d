// Loads applications and what exposes them.

import { type App, ofCronJob, ofKnative, ofWorkload, serviceOf } from "../model/apps";
import { failingFirst, withErrors } from "../model/health";
import type { Network } from "../model/urls";
import { type Listed, useList } from "./poll";
import { useSession } from "./session";
import type { CronJob, Ingress, KnativeService, Node, Service, Workload } from "./types";

export function useApps(namespace: string): Listed<App> {
  const Deployment = useList<Workload>("Deployment", namespace);
  const StatefulSet = useList<Workload>("StatefulSet", namespace);
  const DaemonSet = useList<Workload>("DaemonSet", namespace);
  const Job = useList<Workload>("Job", namespace);
  const knative = useList<KnativeService>("KnativeService", namespace);
  const cron = useList<CronJob>("CronJob", namespace);
  const { traffic } = useSession();
  const workloads = { Deployment, StatefulSet, DaemonSet, Job };
  const lists = [...Object.values(workloads), knative, cron];
  const error = lists.find((list) => list.error)?.error;
  if (lists.some((list) => !list.data && !list.error) || lists.every((list) => !list.data)) return { error };
  const services = (knative.data ?? []).map((service) => ofKnative(service, Deployment.data ?? []));
  const grouped = new Set(services.map((app) => `${app.namespace}/${app.name}`));
  const cronJobs = (cron.data ?? []).map((item) => ofCronJob(item, Job.data ?? []));
  const runs = new Set(cronJobs.flatMap((app) => app.cron?.jobs.map((job) => job.object) ?? []));
  const others = (["Deployment", "StatefulSet", "DaemonSet", "Job"] as const).flatMap((kind) =>
    (workloads[kind].data ?? []).filter((item) => !grouped.has(serviceOf(item)) && !runs.has(item)).map((item) => ofWorkload(kind, item)),
  );
  return {
    data: failingFirst(withErrors([...services, ...cronJobs, ...others], traffic, Date.now() / 1000)),
    error,
    loadMore: lists.some((list) => list.loadMore) ? () => lists.forEach((list) => list.loadMore?.()) : undefined,
  };
}

export function useNetwork(namespace: string): Network {
  return {
    server: new URL(useSession().launch.server).hostname,
    services: useList<Service>("Service", namespace, {}, 2000).data ?? [],
    ingresses: useList<Ingress>("Ingress", namespace, {}, 2000).data ?? [],
    nodes: useList<Node>("Node", "", {}, 20).data ?? [],
  };
}
