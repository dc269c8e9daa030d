//! Workloads that follow their requests, down to no pod at all.

/// Annotation on a Deployment: it has no pods while nobody asks for them. Its value is how long nobody must have asked,
/// as in `60s`.
pub const SCALE_TO_ZERO: &str = "euston.dev/scale-to-zero";
/// Annotation on such a Deployment: pods at most. With it their number follows the requests; without, it is what
/// `spec.replicas` was before the Deployment was idle.
pub const REPLICAS_MAX: &str = "euston.dev/replicas-max";
/// Annotation on such a Deployment: pods at least, also while nobody asks. 0 unless given.
pub const REPLICAS_MIN: &str = "euston.dev/replicas-min";
/// Annotation on such a Deployment: how many requests at a time one pod is meant to work on.
pub const REQUESTS_PER_POD: &str = "euston.dev/requests-per-pod";
/// Annotation on a Deployment that is idle: the replicas that it had.
pub const REPLICAS_AWAKE: &str = "euston.dev/replicas-awake";
/// Annotation on a Service: the workload that follows its requests. Nodes count them then, and hold those that find no
/// pod. Written by whoever scales the workload.
pub const SCALED_BY: &str = "euston.dev/scaled-by";
/// Annotation on such a Service: the ReplicaSet whose pods answer for it. While it has none, a node that had the last one
/// may answer as that did. Written by whoever scales the workload.
pub const ANSWERED_BY: &str = "euston.dev/answered-by";
/// Annotation on a Service, and on pods: how many requests one pod works on at a time, at most. More wait for their turn.
pub const REQUESTS_AT_ONCE: &str = "euston.dev/requests-at-once";
/// Annotation on pods: the requests that one sandbox handles in its life. `1` isolates every request from all others.
pub const SANDBOX_REQUESTS: &str = "euston.dev/sandbox-requests";
/// Its largest value.
pub const SANDBOX_REQUESTS_MAX: usize = 1_000_000;
