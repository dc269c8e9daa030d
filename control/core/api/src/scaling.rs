//! Annotations for request-based autoscaling, including scale to zero.

/// Annotation on a Deployment: scale it to zero when idle. The value is the idle period, such as
/// `60s`.
pub const SCALE_TO_ZERO: &str = "euston.dev/scale-to-zero";
/// Annotation on such a Deployment: the maximum replica count. With it, the count follows the load.
/// Without it, the Deployment returns to the `spec.replicas` that it had before it was idle.
pub const REPLICAS_MAX: &str = "euston.dev/replicas-max";
/// Annotation on such a Deployment: the minimum replica count, also when idle. Default 0.
pub const REPLICAS_MIN: &str = "euston.dev/replicas-min";
/// Annotation on such a Deployment: the target number of concurrent requests per pod.
pub const REQUESTS_PER_POD: &str = "euston.dev/requests-per-pod";
/// Annotation on a Deployment that is scaled to zero: its previous replica count.
pub const REPLICAS_AWAKE: &str = "euston.dev/replicas-awake";
/// Annotation on a Service: the workload that scales with its requests. Nodes then count the
/// requests, and hold them while there is no pod. The workload's autoscaler sets it.
pub const SCALED_BY: &str = "euston.dev/scaled-by";
/// Annotation on such a Service: the ReplicaSet whose pods serve it. While it has none, the node of
/// its last pod may serve requests with a warm standby. The workload's autoscaler sets it.
pub const ANSWERED_BY: &str = "euston.dev/answered-by";
/// Annotation on a Service and on pods: the maximum number of concurrent requests per pod. Further
/// ones are queued.
pub const REQUESTS_AT_ONCE: &str = "euston.dev/requests-at-once";
/// Annotation on pods: the subjects that their `wasmcloud:messaging` handler subscribes to, separated by commas. Messages
/// are not stored, so such a workload never scales to zero.
pub const SUBSCRIPTIONS: &str = "euston.dev/subscriptions";
/// Annotation on pods: the requests that one sandbox handles in its life. `1` isolates every request from all others.
pub const SANDBOX_REQUESTS: &str = "euston.dev/sandbox-requests";
/// Its largest value.
pub const SANDBOX_REQUESTS_MAX: usize = 1_000_000;
