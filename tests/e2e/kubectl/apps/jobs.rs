//! Jobs.

use super::Step;

/// Two pods that keep running.
const LONG: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: { name: long }
spec:
  parallelism: 2
  completions: 4
  backoffLimit: 0
  podFailurePolicy: { rules: [{ action: Ignore, onPodConditions: [{ type: DisruptionTarget }] }] }
  template:
    metadata: { labels: { app: long } }
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers: [{ name: main, image: "toolbox:v1", args: [sleep] }]
"#;

const EVICTION: &str = r#"{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "$POD", "namespace": "$NS"}}"#;

/// The second container fails until the first one has done its work.
const AGAIN: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: { name: again }
spec:
  completions: 2
  parallelism: 2
  template:
    spec:
      restartPolicy: OnFailure
      containers:
        - { name: one, image: "toolbox:v1", args: [write, /data/done, "yes"], volumeMounts: [{ name: data, mountPath: /data }] }
        - { name: two, image: "toolbox:v1", args: [cat, /data/done], volumeMounts: [{ name: data, mountPath: /data }] }
      volumes: [{ name: data, emptyDir: {} }]
"#;

/// Too many indexes fail; those that did not begin never will.
const TOO_MANY: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: { name: too-many }
spec:
  completionMode: Indexed
  completions: 5
  parallelism: 1
  backoffLimitPerIndex: 0
  maxFailedIndexes: 1
  template:
    spec:
      restartPolicy: Never
      containers: [{ name: main, image: "crasher:v1", args: [exit, "1"] }]
"#;

/// An index that fails at once, although it has retries left.
const GIVEN_UP: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: { name: given-up }
spec:
  completionMode: Indexed
  completions: 3
  parallelism: 3
  backoffLimitPerIndex: 6
  podFailurePolicy: { rules: [{ action: FailIndex, onExitCodes: { operator: NotIn, values: [0] } }] }
  template:
    spec:
      restartPolicy: Never
      containers: [{ name: main, image: "crasher:v1", args: [exit, "$(JOB_COMPLETION_INDEX)"] }]
"#;

/// The first index ends at once; the others run for a long time.
const ENOUGH: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: { name: by-index }
spec:
  completionMode: Indexed
  completions: 3
  parallelism: 3
  successPolicy: { rules: [{ succeededIndexes: "0" }] }
  template:
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers: [{ name: main, image: "toolbox:v1", args: [sleep, "$(JOB_COMPLETION_INDEX)000"] }]
---
apiVersion: batch/v1
kind: Job
metadata: { name: by-count }
spec:
  completionMode: Indexed
  completions: 3
  parallelism: 3
  successPolicy: { rules: [{ succeededIndexes: "1-2", succeededCount: 2 }, { succeededCount: 1 }] }
  template:
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers: [{ name: main, image: "toolbox:v1", args: [sleep, "$(JOB_COMPLETION_INDEX)000"] }]
"#;

const LONG_PHASES: &str = "get pods -l app=long -o jsonpath=[{.items[*].status.phase}]";

pub const STEPS: &[Step] = &[
    // An orphaned pod is adopted, and one that lost its labels is released.
    ("apply -f -", LONG, true, "created"),
    (LONG_PHASES, "", true, "[Running Running]"),
    (
        "POD=get pods -l app=long -o jsonpath={.items[0].metadata.name}",
        "",
        true,
        "long-",
    ),
    (
        r#"patch pod $POD --type=json -p [{"op":"remove","path":"/metadata/ownerReferences"}]"#,
        "",
        true,
        "patched",
    ),
    (
        "get pod $POD -o jsonpath={.metadata.ownerReferences[*].name}",
        "",
        true,
        "long",
    ),
    (
        r#"patch pod $POD --type=json -p [{"op":"remove","path":"/metadata/labels"}]"#,
        "",
        true,
        "patched",
    ),
    (
        "get pod $POD -o jsonpath=[{.metadata.ownerReferences}]",
        "",
        true,
        "[]",
    ),
    (LONG_PHASES, "", true, "[Running Running]"),
    ("delete pod $POD", "", true, "deleted"),
    // A disruption is no failure.
    (
        "POD=get pods -l app=long -o jsonpath={.items[0].metadata.name}",
        "",
        true,
        "long-",
    ),
    (
        "create --raw /api/v1/namespaces/$NS/pods/$POD/eviction -f -",
        EVICTION,
        true,
        "Success",
    ),
    ("wait pod/$POD --for=delete --timeout=60s", "", true, ""),
    (LONG_PHASES, "", true, "[Running Running]"),
    (
        "get job long -o jsonpath={.status.active}{.status.failed}{.status.conditions}.",
        "",
        true,
        "2.",
    ),
    (
        r#"patch job long -p {"metadata":{"labels":{"part":"jobs"}},"spec":{"parallelism":1}}"#,
        "",
        true,
        "patched",
    ),
    (
        "wait job/long --for=jsonpath={.status.active}=1 --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        r#"patch job long -p {"spec":{"suspend":true}}"#,
        "",
        true,
        "patched",
    ),
    (
        "wait job/long --for=condition=Suspended --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        r#"patch job long --subresource=status -p {"metadata":{"annotations":{"patched":"status"}},"status":{"startTime":"2026-01-01T00:00:00Z"}}"#,
        "",
        true,
        "patched",
    ),
    (
        "get job long --subresource=status -o jsonpath={.metadata.annotations.patched}",
        "",
        true,
        "status",
    ),
    ("delete jobs -l part=jobs", "", true, "\"long\" deleted"),
    (LONG_PHASES, "", true, "[]"),
    // A failed container is restarted in its pod.
    ("apply -f -", AGAIN, true, "created"),
    (
        "wait job/again --for=condition=Complete --timeout=60s",
        "",
        true,
        "met",
    ),
    ("apply -f -", TOO_MANY, true, "created"),
    (
        "wait job/too-many --for=condition=Failed --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "get job too-many -o jsonpath={.status.failedIndexes}/{.status.conditions[*].reason}",
        "",
        true,
        "0,1/MaxFailedIndexesExceeded",
    ),
    ("apply -f -", GIVEN_UP, true, "created"),
    (
        "wait job/given-up --for=condition=Failed --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "get job given-up -o jsonpath={.status.completedIndexes}/{.status.failedIndexes}/{.status.failed}",
        "",
        true,
        "0/1,2/2",
    ),
    // Some successes can be enough.
    ("apply -f -", ENOUGH, true, "created"),
    (
        "wait job/by-index job/by-count --for=condition=Complete --timeout=60s",
        "",
        true,
        "job.batch/by-count condition met",
    ),
    (
        "get job by-index -o jsonpath={.status.completedIndexes}/{.status.conditions[*].reason}",
        "",
        true,
        "0/SuccessPolicy SuccessPolicy",
    ),
    (
        "get pods --field-selector=status.phase=Running",
        "",
        true,
        "No resources found",
    ),
];
