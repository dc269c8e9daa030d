// The fields of API objects that the dashboard reads.

export type Labels = Record<string, string>;

export interface Resource {
  metadata: {
    name: string;
    namespace?: string;
    uid?: string;
    resourceVersion?: string;
    generation?: number;
    creationTimestamp?: string;
    deletionTimestamp?: string;
    labels?: Labels;
    annotations?: Labels;
    ownerReferences?: { kind: string; name: string; uid: string; controller?: boolean }[];
  };
}

export interface List<T> {
  metadata: { continue?: string; remainingItemCount?: number };
  items: T[];
}

export interface Condition {
  type: string;
  status: string;
  reason?: string;
  message?: string;
}

export interface Variable {
  name: string;
  value?: string;
  valueFrom?: Record<string, { name?: string; key?: string; fieldPath?: string; resource?: string }>;
}

export interface Container {
  name: string;
  image: string;
  env?: Variable[];
  envFrom?: { secretRef?: { name: string }; configMapRef?: { name: string } }[];
  volumeMounts?: { mountPath: string; readOnly?: boolean }[];
}

export interface Termination {
  reason?: string;
  message?: string;
  exitCode: number;
}

export interface ContainerStatus {
  name: string;
  ready: boolean;
  restartCount: number;
  imageID?: string;
  state?: { waiting?: { reason?: string; message?: string }; running?: object; terminated?: Termination };
  lastState?: { terminated?: Termination };
}

export interface Pod extends Resource {
  spec: { nodeName?: string; containers: Container[]; initContainers?: Container[] };
  status?: {
    phase?: string;
    reason?: string;
    message?: string;
    podIP?: string;
    conditions?: Condition[];
    containerStatuses?: ContainerStatus[];
    initContainerStatuses?: ContainerStatus[];
  };
}

export interface Template {
  metadata?: { name?: string; labels?: Labels; annotations?: Labels };
  spec: { containers: Container[] };
}

export interface Selector {
  matchLabels?: Labels;
  matchExpressions?: { key: string; operator: string; values?: string[] }[];
}

/** A Deployment, ReplicaSet, StatefulSet, DaemonSet or Job. */
export interface Workload extends Resource {
  spec: { replicas?: number; completions?: number; paused?: boolean; selector?: Selector; template: Template };
  status?: {
    observedGeneration?: number;
    readyReplicas?: number;
    updatedReplicas?: number;
    numberReady?: number;
    desiredNumberScheduled?: number;
    updatedNumberScheduled?: number;
    succeeded?: number;
    conditions?: Condition[];
  };
}

export interface CronJob extends Resource {
  spec: {
    schedule: string;
    timeZone?: string;
    suspend?: boolean;
    jobTemplate: { metadata?: Template["metadata"]; spec: { template: Template } };
  };
}

export interface SpinApp extends Resource {
  spec: { enableAutoscaling?: boolean; variables?: Variable[] };
}

export interface ControllerRevision extends Resource {
  revision: number;
  data: { spec?: { template?: Template } };
}

export interface KnativeService extends Resource {
  spec: { template: Template };
  status?: { url?: string; conditions?: Condition[]; traffic?: { revisionName?: string; percent?: number }[] };
}

export interface KnativeRevision extends Resource {
  spec: { containers: Container[] };
  status?: { actualReplicas?: number };
}

export interface Service extends Resource {
  spec: { type?: string; selector?: Labels; ports?: { port: number; nodePort?: number; protocol?: string }[] };
  status?: { loadBalancer?: { ingress?: { ip?: string; hostname?: string }[] } };
}

interface Backend {
  service?: { name: string };
}

export interface Ingress extends Resource {
  spec: {
    defaultBackend?: Backend;
    tls?: { hosts?: string[] }[];
    rules?: { host?: string; http?: { paths: { path?: string; backend: Backend }[] } }[];
  };
}

export interface Node extends Resource {
  spec?: { unschedulable?: boolean };
  status?: {
    conditions?: Condition[];
    allocatable?: Labels;
    addresses?: { type: string; address: string }[];
    nodeInfo?: { kubeletVersion?: string };
  };
}

export interface NodeMetrics extends Resource {
  usage: Labels;
}

export interface Event extends Resource {
  type?: string;
  reason?: string;
  message?: string;
  count?: number;
  lastTimestamp?: string;
  eventTime?: string;
  involvedObject: { kind?: string; name?: string; namespace?: string };
}

export interface Members {
  leader?: string;
  quorum?: boolean;
  members: { id: string; name: string; learner: boolean; clientUrls: string[]; health?: string; lag?: number; version?: string }[];
}

export interface Rates {
  requestsPerSecond: number;
  errorsPerSecond: number;
}

export interface Ref {
  namespace: string;
  kind: string;
  name: string;
}

export interface Figures extends Rates {
  latencySeconds?: { p50: number; p95: number; p99: number };
  queued?: number;
  coldStarts?: number;
  traps?: number;
  inbound?: (Ref & Rates)[];
  outbound?: (Ref & Rates)[];
}

export interface WorkloadMetrics extends Resource, Figures {
  workload: { kind: string; name: string };
  timestamp: string;
  history?: (Figures & { timestamp: string })[];
}

export interface WorkloadLogs {
  lines: { time: string; pod: string; text: string }[];
  traps: { time: string; pod: string; message: string; output?: string[] }[];
  cursor: string;
  gap?: boolean;
  unavailable?: string[];
}

export interface Database extends Resource {
  spec: { type: string };
  status: { size?: number; owner?: string; conditions?: Condition[] };
}

/** A Trigger or a PingSource. */
export interface Subscription extends Resource {
  spec?: { broker?: string; schedule?: string };
  status?: {
    conditions?: Condition[];
    subscriberUri?: string;
    sinkUri?: string;
    queue?: { backlog?: number; oldestTime?: string; failures?: number; deadLetters?: number; lastError?: string };
  };
}

export interface Bucket extends Resource {
  status: { keys: number; bytes: number };
}

export interface Image {
  name: string;
  tag: string;
  digest: string;
  size: number;
  created?: string;
}

export interface Problem extends Ref {
  severity: "failure" | "warning";
  reason: string;
  message: string;
  remedy: string;
}

export interface Count {
  total: number;
  failing: number;
}

export interface RaftGroup {
  voters: number;
  current: number;
  tolerates: number;
  quorum: boolean;
}

export interface ServerHealth {
  id: string;
  health: string;
  dataLog: { state: string } | null;
}

export interface HealthReport {
  healthy: boolean;
  problems: Problem[];
  counts: Record<"applications" | "databases" | "triggers", Count>;
  cluster: { store: RaftGroup; dataLog: RaftGroup | null; lastBackup: string | null } | null;
}
