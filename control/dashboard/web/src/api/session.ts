// What all pages share: the cluster, the selected namespace and recent traffic.

import { createContext } from "preact";
import { useContext, useEffect, useMemo, useState } from "preact/hooks";
import { keyOf, minutesOf, type Recorded, refOf, type Sample } from "../model/traffic";
import { type ApiError, get, pathOf, post, withQuery } from "./client";
import { usePoll } from "./poll";
import type { List, WorkloadMetrics } from "./types";

const HISTORY_SECONDS = 300;
/** The page's own samples cover the time in between. */
const MINUTES_INTERVAL_MS = HISTORY_SECONDS * 1000;

export interface Launch {
  server: string;
  /** The namespace of the kubeconfig context. */
  namespace: string;
  user?: string;
  clusterWide: boolean;
}

export interface Traffic extends Recorded {
  error?: ApiError;
}

export interface Session {
  launch: Launch;
  /** Empty for all namespaces. */
  namespace: string;
  traffic: Traffic;
  openDeploy: () => void;
}

export const SessionContext = createContext<Session | undefined>(undefined);

export function useSession(): Session {
  const session = useContext(SessionContext);
  if (!session) throw new Error("no session");
  return session;
}

export async function loadLaunch(): Promise<Launch> {
  const [context, access, identity] = await Promise.all([
    get<{ server: string; namespace: string }>("/dashboard/context"),
    post<{ status: { allowed: boolean } }>("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", {
      apiVersion: "authorization.k8s.io/v1",
      kind: "SelfSubjectAccessReview",
      spec: { resourceAttributes: { verb: "list", resource: "pods" } },
    }),
    post<{ status: { userInfo: { username: string } } }>("/apis/authentication.k8s.io/v1/selfsubjectreviews", {
      apiVersion: "authentication.k8s.io/v1",
      kind: "SelfSubjectReview",
    }).catch(() => undefined),
  ]);
  return { ...context, clusterWide: access.status.allowed, user: identity?.status.userInfo.username };
}

/** The cluster has the last hour by minute. The page records finer samples while it is open. */
export function useTraffic(namespace: string): Traffic {
  const { data, error } = usePoll<List<WorkloadMetrics>>(pathOf("WorkloadMetrics", namespace));
  const hour = usePoll<List<WorkloadMetrics>>(withQuery(pathOf("WorkloadMetrics", namespace), { history: true }), {
    intervalMinMs: MINUTES_INTERVAL_MS,
  }).data;
  const minutes = useMemo(() => minutesOf(hour?.items ?? [], Date.now() / 1000), [hour]);
  const [history, setHistory] = useState<Sample[]>([]);
  useEffect(() => setHistory([]), [namespace]);
  useEffect(() => {
    if (!data) return;
    const sample = { time: Date.now() / 1000, workloads: new Map(data.items.map((item) => [keyOf(refOf(item)), item])) };
    setHistory((old) => [...old.filter(({ time }) => time > sample.time - HISTORY_SECONDS), sample]);
  }, [data]);
  return { history: error && !error.disconnected ? [] : history, minutes, error };
}
