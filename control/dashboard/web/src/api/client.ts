// Requests to the process that serves this page.

const TOKEN_KEY = "euston-token";
const TIMEOUT_MS = 15_000;

export class ApiError extends Error {
  /** `status` is 0 if no response arrived. */
  constructor(
    readonly status: number,
    message: string,
    readonly reason = "",
  ) {
    super(message);
  }

  /** Whether nothing can be loaded, as opposed to one resource. */
  get disconnected(): boolean {
    return this.status === 0 || this.status === 401 || this.reason === "Unreachable";
  }
}

export function asApiError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError(500, error instanceof Error ? error.message : String(error));
}

/** Moves the launch token from the URL to storage, which, unlike a cookie, is private to this port. */
export function takeToken(): boolean {
  const token = /^#token=(\w+)$/.exec(location.hash)?.[1];
  if (token) {
    localStorage.setItem(TOKEN_KEY, token);
    history.replaceState(null, "", "#/");
  }
  return token !== undefined;
}

export async function send(path: string, init: RequestInit = {}): Promise<Response> {
  const headers = { ...init.headers, "x-euston-token": localStorage.getItem(TOKEN_KEY) ?? "" };
  const response = await fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MS), ...init, headers }).catch((error: Error) => {
    throw new ApiError(0, error.name === "TimeoutError" ? "The request timed out." : "The euston dashboard command does not respond.");
  });
  if (response.ok) return response;
  const status: { message?: string; reason?: string } | null = await response.json().catch(() => null);
  throw new ApiError(response.status, status?.message ?? `HTTP status ${response.status}`, status?.reason);
}

export async function get<T>(path: string, timeoutMs = TIMEOUT_MS): Promise<T> {
  return (await send(path, { signal: AbortSignal.timeout(timeoutMs) })).json();
}

export async function post<T>(path: string, body: object): Promise<T> {
  return (await send(path, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) })).json();
}

export interface Patch {
  type: "merge" | "json" | "strategic-merge";
  body: object;
}

export async function patch(path: string, { type, body }: Patch): Promise<void> {
  await send(path, { method: "PATCH", headers: { "content-type": `application/${type}-patch+json` }, body: JSON.stringify(body) });
}

const RESOURCES = {
  Namespace: ["/api/v1", "namespaces"],
  Node: ["/api/v1", "nodes"],
  Pod: ["/api/v1", "pods"],
  Event: ["/api/v1", "events"],
  Service: ["/api/v1", "services"],
  Ingress: ["/apis/networking.k8s.io/v1", "ingresses"],
  Deployment: ["/apis/apps/v1", "deployments"],
  ReplicaSet: ["/apis/apps/v1", "replicasets"],
  StatefulSet: ["/apis/apps/v1", "statefulsets"],
  DaemonSet: ["/apis/apps/v1", "daemonsets"],
  ControllerRevision: ["/apis/apps/v1", "controllerrevisions"],
  Job: ["/apis/batch/v1", "jobs"],
  CronJob: ["/apis/batch/v1", "cronjobs"],
  SpinApp: ["/apis/core.spinkube.dev/v1alpha1", "spinapps"],
  KnativeService: ["/apis/serving.knative.dev/v1", "services"],
  KnativeRevision: ["/apis/serving.knative.dev/v1", "revisions"],
  Trigger: ["/apis/eventing.knative.dev/v1", "triggers"],
  PingSource: ["/apis/sources.knative.dev/v1", "pingsources"],
  NodeMetrics: ["/apis/metrics.k8s.io/v1beta1", "nodes"],
  WorkloadMetrics: ["/apis/metrics.euston.dev/v1", "workloadmetrics"],
  Bucket: ["/apis/keyvalue.euston.dev/v1", "buckets"],
  Database: ["/apis/data.euston.dev/v1", "databases"],
} as const;

export type Kind = keyof typeof RESOURCES;

/** The path of a collection or an object. An empty namespace means the whole cluster. */
export function pathOf(kind: Kind, namespace = "", name = ""): string {
  const [prefix, resource] = RESOURCES[kind];
  const parts = [namespace && "namespaces", namespace, resource, name].filter(Boolean);
  return [prefix, ...parts.map(encodeURIComponent)].join("/");
}

export type Query = Record<string, string | number | boolean | undefined>;

/** Omits parameters that are empty, false or undefined. */
export function withQuery(path: string, query: Query): string {
  const given = Object.entries(query).flatMap(([name, value]) => (value ? [[name, String(value)]] : []));
  return given.length ? `${path}?${new URLSearchParams(given)}` : path;
}
