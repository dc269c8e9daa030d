//! Jobs, CronJobs and scaling through kubectl.

use super::steps::Step;

const INDEXED: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: { name: parts }
spec:
  completionMode: Indexed
  completions: 3
  parallelism: 2
  template:
    spec:
      restartPolicy: Never
      containers: [{ name: main, image: "envprint:v1" }]
"#;

/// Each index exits with its own number, so all but the first fail. The first is unaffected.
const HALF: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: { name: half }
spec:
  completionMode: Indexed
  completions: 3
  parallelism: 3
  backoffLimitPerIndex: 0
  template:
    spec:
      restartPolicy: Never
      containers:
        - { name: main, image: "crasher:v1", args: [exit, "$(JOB_COMPLETION_INDEX)"] }
"#;

const BROKEN: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: { name: broken }
spec:
  podFailurePolicy: { rules: [{ action: FailJob, onExitCodes: { operator: In, values: [42] } }] }
  template:
    spec:
      restartPolicy: Never
      containers: [{ name: main, image: "crasher:v1", args: [exit, "42"] }]
"#;

const RESTING: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: { name: resting }
spec:
  suspend: true
  ttlSecondsAfterFinished: 0
  template:
    spec:
      restartPolicy: Never
      containers: [{ name: main, image: "counter:v1" }]
"#;

const LATE: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: { name: late }
spec:
  activeDeadlineSeconds: 1
  template:
    spec:
      restartPolicy: Never
      containers: [{ name: main, image: "counter:v1", args: ["1000", "1000"] }]
"#;

pub const STEPS: &[Step] = &[
    (
        "create job count --image=counter:v1 -- counter 3",
        "",
        true,
        "job.batch/count created",
    ),
    (
        "wait --for=condition=complete job/count --timeout=50s",
        "",
        true,
        "condition met",
    ),
    ("logs job/count", "", true, "3"),
    ("get job count", "", true, "1/1"),
    (
        "get pods -l job-name=count -o jsonpath=[{.items[*].metadata.finalizers}]",
        "",
        true,
        "[]",
    ),
    ("describe job count", "", true, "Job completed"),
    // Indexes
    ("apply -f -", INDEXED, true, "created"),
    (
        "wait --for=condition=complete job/parts --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "get job parts -o jsonpath={.status.completedIndexes}/{.status.succeeded}",
        "",
        true,
        "0-2/3",
    ),
    (
        "logs -l batch.kubernetes.io/job-completion-index=1",
        "",
        true,
        "env JOB_COMPLETION_INDEX=1",
    ),
    (
        "get pods -l job-name=parts -o jsonpath={.items[*].spec.hostname}",
        "",
        true,
        "parts-2",
    ),
    // Failures
    ("apply -f -", BROKEN, true, "created"),
    (
        "wait --for=condition=failed job/broken --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "describe job broken",
        "",
        true,
        "failed with exit code 42 matching FailJob rule at index 0",
    ),
    ("apply -f -", HALF, true, "created"),
    (
        "wait --for=condition=failed job/half --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "get job half -o jsonpath={.status.completedIndexes}/{.status.failedIndexes}",
        "",
        true,
        "0/1,2",
    ),
    ("apply -f -", LATE, true, "created"),
    (
        "wait --for=condition=failed job/late --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "get job late -o jsonpath={.status.conditions[*].reason}",
        "",
        true,
        "DeadlineExceeded",
    ),
    // Suspended, resumed, and gone when it is done
    ("apply -f -", RESTING, true, "created"),
    (
        "wait --for=condition=suspended job/resting --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "get pods -l job-name=resting",
        "",
        true,
        "No resources found",
    ),
    (
        "patch job resting -p {\"spec\":{\"suspend\":false}}",
        "",
        true,
        "patched",
    ),
    ("wait --for=delete job/resting --timeout=50s", "", true, ""),
    // Schedules
    (
        "create cronjob tick --image=counter:v1 --schedule=@yearly",
        "",
        true,
        "created",
    ),
    (
        "create job by-hand --from=cronjob/tick",
        "",
        true,
        "created",
    ),
    (
        "wait --for=condition=complete job/by-hand --timeout=50s",
        "",
        true,
        "condition met",
    ),
    ("get cronjob tick", "", true, "@yearly"),
    (
        "patch cronjob tick -p {\"spec\":{\"schedule\":\"@every\\u00201s\"}}",
        "",
        true,
        "patched",
    ),
    // The Job made by hand counts as a success of its own; this is one by the schedule.
    (
        "wait --for=jsonpath={.status.lastScheduleTime} cronjob/tick --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "patch cronjob tick -p {\"spec\":{\"suspend\":true}}",
        "",
        true,
        "patched",
    ),
    ("describe cronjob tick", "", true, "Created job tick-"),
    ("delete cronjob tick", "", true, "deleted"),
    // Scaling
    (
        "create deployment web --image=hello:v1 --replicas=1",
        "",
        true,
        "created",
    ),
    (
        "autoscale deployment web --min=2 --max=4",
        "",
        true,
        "autoscaled",
    ),
    (
        "wait --for=jsonpath={.status.readyReplicas}=2 deployment/web --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "describe hpa web",
        "",
        true,
        "New size: 2; reason: Current number of replicas below Spec.MinReplicas",
    ),
];
