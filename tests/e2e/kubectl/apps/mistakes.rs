//! Common mistakes in workloads, and their effects.

use super::Step;

/// No pod can be both.
const IMPOSSIBLE: &str = r#"
apiVersion: apps/v1
kind: ReplicaSet
metadata: { name: nobody }
spec:
  selector: { matchExpressions: [{ key: app, operator: In, values: [a] }, { key: app, operator: NotIn, values: [a] }] }
  template:
    metadata: { labels: { app: a } }
    spec: { containers: [{ name: main, image: "hello:v1" }] }
"#;

/// Two that select each other's pods.
const TWINS: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: { name: one }
spec:
  replicas: 2
  selector: { matchLabels: { app: twin } }
  template:
    metadata: { labels: { app: twin } }
    spec: { containers: [{ name: main, image: "hello:v1", resources: { requests: { cpu: 1m } } }] }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: two }
spec:
  selector: { matchLabels: { app: twin } }
  template:
    metadata: { labels: { app: twin } }
    spec: { containers: [{ name: main, image: "hello:v1", resources: { requests: { cpu: 1m } } }] }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: one }
spec: { maxUnavailable: 1, selector: { matchLabels: { app: twin } } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: two }
spec: { maxUnavailable: 1, selector: { matchLabels: { app: twin } } }
"#;

const EVICTION: &str = r#"{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "$POD", "namespace": "$NS"}}"#;

const NUMBERS: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: { name: nothing }
spec: { completions: 0, template: { spec: { restartPolicy: Never, containers: [{ name: main, image: "counter:v1" }] } } }
---
apiVersion: batch/v1
kind: Job
metadata: { name: crowd }
spec: { completions: 2, parallelism: 2147483647, template: { spec: { restartPolicy: Never, containers: [{ name: main, image: "counter:v1", args: ["1"] }] } } }
---
apiVersion: batch/v1
kind: CronJob
metadata: { name: never }
spec: { schedule: 0 0 31 2 *, jobTemplate: { spec: { template: { spec: { restartPolicy: Never, containers: [{ name: main, image: "counter:v1" }] } } } } }
"#;

pub const STEPS: &[Step] = &[
    (
        "apply -f -",
        IMPOSSIBLE,
        false,
        "`selector` does not match template `labels`",
    ),
    // Each keeps its own, and no other.
    ("apply -f -", TWINS, true, "created"),
    (
        "rollout status deployment/one --timeout=60s",
        "",
        true,
        "successfully rolled out",
    ),
    (
        "rollout status deployment/two --timeout=60s",
        "",
        true,
        "successfully rolled out",
    ),
    (
        "get pods -l app=twin -o jsonpath=[{.items[*].status.phase}]",
        "",
        true,
        "[Running Running Running]",
    ),
    (
        "POD=get pods -l app=twin -o jsonpath={.items[0].metadata.name}",
        "",
        true,
        "-",
    ),
    (
        "create --raw /api/v1/namespaces/$NS/pods/$POD/eviction -f -",
        EVICTION,
        false,
        "This pod has more than one PodDisruptionBudget",
    ),
    (
        "autoscale deployment one --min=1 --max=4",
        "",
        true,
        "autoscaled",
    ),
    (
        "autoscale deployment two --min=1 --max=4",
        "",
        true,
        "autoscaled",
    ),
    ("describe hpa two", "", true, "AmbiguousSelector"),
    ("delete hpa one two", "", true, "deleted"),
    // A quota that is created later removes no existing pods.
    ("create quota few --hard=pods=1", "", true, "created"),
    ("get quota few", "", true, "pods: 3/1"),
    ("scale deployment two --replicas=2", "", true, "scaled"),
    (
        "wait deployment/two --for=condition=ReplicaFailure --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "get pods -l app=twin -o jsonpath=[{.items[*].status.phase}]",
        "",
        true,
        "[Running Running Running]",
    ),
    ("delete quota few", "", true, "deleted"),
    (
        "rollout status deployment/two --timeout=60s",
        "",
        true,
        "successfully rolled out",
    ),
    (
        "patch deployment two -p {\"spec\":{\"replicas\":-1}}",
        "",
        false,
        "must be greater than or equal to 0",
    ),
    ("delete deployment one", "", true, "deleted"),
    (
        "get pods -l app=twin -o jsonpath=[{.items[*].status.phase}]",
        "",
        true,
        "[Running Running]",
    ),
    // Extreme numbers and dates.
    ("apply -f -", NUMBERS, true, "created"),
    (
        "wait job/nothing job/crowd --for=condition=Complete --timeout=60s",
        "",
        true,
        "job.batch/crowd condition met",
    ),
    (
        "get job nothing crowd -o jsonpath=[{.items[*].status.succeeded}]",
        "",
        true,
        "2]",
    ),
    ("get cronjob never", "", true, "0 0 31 2 *"),
    (
        "create cronjob late --image=counter:v1 --schedule=61",
        "",
        false,
        "expected exactly 5 fields, found 1: [61]",
    ),
    (
        "patch cronjob never -p {\"spec\":{\"timeZone\":\"Mars/Olympus\"}}",
        "",
        false,
        "unknown time zone Mars/Olympus",
    ),
];
