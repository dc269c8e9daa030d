//! The workloads that keep pods running, as users of kubectl roll them out, back, and look at them.
//! Runs on two nodes.

use super::steps::Step;

const SETTINGS: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: { name: settings }
data: { NAME: one }
"#;

const CHANGED: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: { name: settings }
data: { NAME: two }
"#;

const DB: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: db }
spec:
  serviceName: db
  replicas: 3
  selector: { matchLabels: { app: db } }
  template:
    metadata: { labels: { app: db } }
    spec:
      containers: [{ name: db, image: "hello:v1", ports: [{ containerPort: 80 }], env: [{ name: NAME, value: first }] }]
"#;

const LOG: &str = r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: log }
spec:
  selector: { matchLabels: { app: log } }
  template:
    metadata: { labels: { app: log } }
    spec:
      containers: [{ name: log, image: "hello:v1", env: [{ name: NAME, value: first }] }]
"#;

const OLD: &str = r#"
apiVersion: v1
kind: ReplicationController
metadata: { name: old }
spec:
  replicas: 1
  selector: { app: old }
  template:
    metadata: { labels: { app: old } }
    spec: { containers: [{ name: old, image: "hello:v1" }] }
"#;

const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: { name: web, annotations: { euston.dev/restart-on-config-change: "true" } }
spec:
  replicas: 2
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec:
      containers: [{ name: web, image: "hello:v1", envFrom: [{ configMapRef: { name: settings } }] }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: web }
spec: { minAvailable: 50%, selector: { matchLabels: { app: web } } }
"#;

/// Both name their node, and so bypass the scheduler.
const DOOR: &str = r#"
apiVersion: v1
kind: Pod
metadata: { name: door }
spec:
  nodeName: node-1
  containers: [{ name: door, image: "hello:v1", ports: [{ containerPort: 80, hostPort: 21017 }] }]
"#;

const GUARD: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: guard }
spec:
  selector: { matchLabels: { app: guard } }
  template:
    metadata: { labels: { app: guard } }
    spec:
      nodeName: node-1
      containers: [{ name: guard, image: "hello:v1", ports: [{ containerPort: 80, hostPort: 21017 }] }]
"#;

const NAMES: &str = "get pods -l app=db --sort-by=.metadata.name \
    -o jsonpath={range.items[*]}{.metadata.name}={.spec.containers[0].env[0].value},{end}";

const DB_UPDATED: &str = "rollout status statefulset/db --timeout=60s";
const LOG_UPDATED: &str = "rollout status daemonset/log --timeout=60s";
const WEB_UPDATED: &str = "rollout status deployment/web --timeout=60s";

pub const STEPS: &[Step] = &[
    // A StatefulSet.
    ("apply -f -", DB, true, "created"),
    (DB_UPDATED, "", true, "3 new pods have been updated"),
    (NAMES, "", true, "db-0=first,db-1=first,db-2=first,"),
    ("get statefulset db", "", true, "3/3"),
    (
        "get pod -l statefulset.kubernetes.io/pod-name=db-1,apps.kubernetes.io/pod-index=1 -o name",
        "",
        true,
        "pod/db-1",
    ),
    (
        "get pod db-2 -o jsonpath={.spec.hostname}.{.spec.subdomain}",
        "",
        true,
        "db-2.db",
    ),
    // A canary: only what is above the partition.
    (
        "patch statefulset db -p {\"spec\":{\"updateStrategy\":{\"rollingUpdate\":{\"partition\":2}}}}",
        "",
        true,
        "patched",
    ),
    ("set env statefulset/db NAME=second", "", true, "updated"),
    (DB_UPDATED, "", true, "1 new pods have been updated"),
    (NAMES, "", true, "db-0=first,db-1=first,db-2=second,"),
    ("delete pod db-0 db-2", "", true, "deleted"),
    (
        "wait statefulset/db --for=jsonpath={.status.readyReplicas}=3 --timeout=60s",
        "",
        true,
        "met",
    ),
    (NAMES, "", true, "db-0=first,db-1=first,db-2=second,"),
    (
        "patch statefulset db -p {\"spec\":{\"updateStrategy\":{\"rollingUpdate\":{\"partition\":0}}}}",
        "",
        true,
        "patched",
    ),
    (DB_UPDATED, "", true, "3 new pods have been updated"),
    (NAMES, "", true, "db-0=second,db-1=second,db-2=second,"),
    ("rollout history statefulset/db", "", true, "2 "),
    ("rollout undo statefulset/db", "", true, "rolled back"),
    (DB_UPDATED, "", true, "3 new pods have been updated"),
    (NAMES, "", true, "db-0=first,db-1=first,db-2=first,"),
    // An update that never works is repaired by the next one, without deleting pods by hand.
    (
        "set image statefulset/db db=missing:v1",
        "",
        true,
        "updated",
    ),
    (
        "wait statefulset/db --for=jsonpath={.status.updatedReplicas}=1 --timeout=60s",
        "",
        true,
        "met",
    ),
    ("set image statefulset/db db=hello:v1", "", true, "updated"),
    (DB_UPDATED, "", true, "3 new pods have been updated"),
    ("scale statefulset/db --replicas=1", "", true, "scaled"),
    (
        "wait pod/db-1 pod/db-2 --for=delete --timeout=60s",
        "",
        true,
        "",
    ),
    (NAMES, "", true, "db-0=first,"),
    ("describe statefulset db", "", true, "SuccessfulDelete"),
    ("delete statefulset db", "", true, "deleted"),
    // A replica that its node refuses is made again, until there is room for it.
    ("apply -f -", DOOR, true, "created"),
    (
        "wait pod/door --for=condition=Ready --timeout=60s",
        "",
        true,
        "met",
    ),
    ("apply -f -", GUARD, true, "created"),
    ("get events", "", true, "didn't have free ports"),
    ("describe statefulset guard", "", true, "SuccessfulDelete"),
    ("delete pod door", "", true, "deleted"),
    (
        "wait statefulset/guard --for=jsonpath={.status.readyReplicas}=1 --timeout=60s",
        "",
        true,
        "met",
    ),
    ("delete statefulset guard", "", true, "deleted"),
    // A DaemonSet.
    ("apply -f -", LOG, true, "created"),
    (LOG_UPDATED, "", true, "successfully rolled out"),
    (
        "wait daemonset/log --for=jsonpath={.status.numberAvailable}=2 --timeout=60s",
        "",
        true,
        "met",
    ),
    ("set env daemonset/log NAME=second", "", true, "updated"),
    (LOG_UPDATED, "", true, "successfully rolled out"),
    (
        "rollout history daemonset/log --revision=2",
        "",
        true,
        "second",
    ),
    (
        "rollout undo daemonset/log --to-revision=1",
        "",
        true,
        "rolled back",
    ),
    (LOG_UPDATED, "", true, "successfully rolled out"),
    (
        "get pods -l app=log -o jsonpath={.items[*].spec.containers[0].env[0].value}",
        "",
        true,
        "first first",
    ),
    (
        "patch daemonset log -p {\"spec\":{\"template\":{\"spec\":{\"nodeSelector\":{\"disk\":\"none\"}}}}}",
        "",
        true,
        "patched",
    ),
    (
        "wait pods -l app=log --for=delete --timeout=60s",
        "",
        true,
        "",
    ),
    (
        "get daemonset log -o jsonpath={.status.desiredNumberScheduled}",
        "",
        true,
        "0",
    ),
    ("delete daemonset log", "", true, "deleted"),
    // A ReplicationController.
    ("apply -f -", OLD, true, "created"),
    ("scale rc old --replicas=2", "", true, "scaled"),
    (
        "wait rc/old --for=jsonpath={.status.availableReplicas}=2 --timeout=60s",
        "",
        true,
        "met",
    ),
    ("delete rc old", "", true, "deleted"),
    // A budget, and pods that follow their configuration.
    ("apply -f -", SETTINGS, true, "created"),
    ("apply -f -", WEB, true, "created"),
    (WEB_UPDATED, "", true, "successfully rolled out"),
    (
        "wait pdb/web --for=jsonpath={.status.disruptionsAllowed}=1 --timeout=60s",
        "",
        true,
        "met",
    ),
    ("get pdb web", "", true, "50%"),
    (
        "wait deployment/web --for=jsonpath={.metadata.annotations.euston\\.dev/config-seen} --timeout=60s",
        "",
        true,
        "met",
    ),
    ("apply -f -", CHANGED, true, "configured"),
    (
        "wait deployment/web --for=jsonpath={.spec.template.metadata.annotations.euston\\.dev/config-changed-at} --timeout=60s",
        "",
        true,
        "met",
    ),
    (WEB_UPDATED, "", true, "successfully rolled out"),
    (
        "describe deployment web",
        "",
        true,
        "configmap/settings changed",
    ),
    ("delete deployment web", "", true, "deleted"),
];
