//! Deployments, ReplicaSets, ReplicationControllers, and budgets for their pods.

use super::Step;

const ORPHANS: &str = r#"
apiVersion: v1
kind: Pod
metadata: { name: waif-a, labels: { app: a } }
spec: { containers: [{ name: main, image: "hello:v1" }] }
---
apiVersion: v1
kind: Pod
metadata: { name: waif-b, labels: { app: b } }
spec: { containers: [{ name: main, image: "hello:v1" }] }
"#;

const HOMES: &str = r#"
apiVersion: apps/v1
kind: ReplicaSet
metadata: { name: a, labels: { part: replicas } }
spec:
  replicas: 1
  selector: { matchLabels: { app: a } }
  template:
    metadata: { labels: { app: a } }
    spec: { containers: [{ name: main, image: "hello:v1" }] }
---
apiVersion: v1
kind: ReplicationController
metadata: { name: b, labels: { part: replicas } }
spec:
  replicas: 1
  selector: { app: b }
  template:
    metadata: { labels: { app: b } }
    spec: { containers: [{ name: main, image: "hello:v1" }] }
"#;

const BUDGET: &str = r#"
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: a }
spec: { minAvailable: 2, selector: { matchLabels: { app: a } } }
"#;

const EVICTION: &str = r#"{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "$POD", "namespace": "$NS"}}"#;

const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: { name: web }
spec:
  replicas: 10
  strategy: { rollingUpdate: { maxSurge: 3, maxUnavailable: 2 } }
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec: { containers: [{ name: main, image: "hello:v1" }] }
"#;

const ONE: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: { name: one }
spec:
  replicas: 1
  revisionHistoryLimit: 0
  strategy: { type: Recreate }
  selector: { matchLabels: { app: one } }
  template:
    metadata: { labels: { app: one } }
    spec: { containers: [{ name: main, image: "hello:v1" }] }
"#;

/// How many pods each revision of `web` is to have, the oldest first.
const WEB_SIZES: &str = "get rs -l app=web --sort-by=.metadata.annotations.deployment\\.kubernetes\\.io/revision \
    -o jsonpath=[{.items[*].spec.replicas}]";
const WEB_UPDATED: &str = "rollout status deployment/web --timeout=60s";

pub const STEPS: &[Step] = &[
    // Orphaned pods are adopted, and released when they no longer match.
    ("apply -f -", ORPHANS, true, "created"),
    ("apply -f -", HOMES, true, "created"),
    (
        "get pod waif-a waif-b -o jsonpath={.items[*].metadata.ownerReferences[*].kind}",
        "",
        true,
        "ReplicaSet ReplicationController",
    ),
    (
        "get pods -o jsonpath=[{.items[*].metadata.name}]",
        "",
        true,
        "[waif-a waif-b]",
    ),
    (
        "label pod waif-a waif-b app=none --overwrite",
        "",
        true,
        "labeled",
    ),
    (
        "get pod waif-a waif-b -o jsonpath=[{.items[*].metadata.ownerReferences}]",
        "",
        true,
        "[]",
    ),
    (
        "wait rs/a rc/b --for=jsonpath={.status.readyReplicas}=1 --timeout=60s",
        "",
        true,
        "replicationcontroller/b condition met",
    ),
    ("delete pod waif-a waif-b", "", true, "deleted"),
    // The owner reports an exceeded quota for as long as it is exceeded.
    ("create quota few --hard=count/pods=3", "", true, "created"),
    ("scale rc b --replicas=3", "", true, "scaled"),
    (
        "wait rc/b --for=condition=ReplicaFailure --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "get rc b -o jsonpath={.status.conditions[0].message}",
        "",
        true,
        "exceeded quota: few",
    ),
    ("scale rc b --replicas=2", "", true, "scaled"),
    (
        "get rc b -o jsonpath=[{.status.conditions}]",
        "",
        true,
        "[]",
    ),
    ("delete quota few", "", true, "deleted"),
    // A pod is not evicted until its budget allows it.
    ("scale rs a --replicas=2", "", true, "scaled"),
    ("apply -f -", BUDGET, true, "created"),
    (
        "wait pdb/a --for=jsonpath={.status.currentHealthy}=2 --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "POD=get pods -l app=a -o jsonpath={.items[0].metadata.name}",
        "",
        true,
        "a-",
    ),
    (
        "create --raw /api/v1/namespaces/$NS/pods/$POD/eviction -f -",
        EVICTION,
        false,
        "Cannot evict pod as it would violate the pod's disruption budget.",
    ),
    (
        "patch pdb a -p {\"spec\":{\"minAvailable\":1}}",
        "",
        true,
        "patched",
    ),
    (
        "wait pdb/a --for=jsonpath={.status.disruptionsAllowed}=1 --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "create --raw /api/v1/namespaces/$NS/pods/$POD/eviction -f -",
        EVICTION,
        true,
        "Success",
    ),
    ("wait pod/$POD --for=delete --timeout=60s", "", true, ""),
    // Status conditions that other clients wrote are kept.
    (
        r#"patch rs a --subresource=status -p {"status":{"conditions":[{"type":"Patched","status":"True"}]}}"#,
        "",
        true,
        "patched",
    ),
    ("scale rs a --replicas=1", "", true, "scaled"),
    (
        "wait rs/a --for=jsonpath={.status.replicas}=1 --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "get rs a -o jsonpath={.status.conditions[*].type}",
        "",
        true,
        "Patched",
    ),
    ("delete rs,rc -l part=replicas", "", true, "\"b\" deleted"),
    // During a stuck update, both revisions scale proportionally.
    ("apply -f -", WEB, true, "created"),
    (WEB_UPDATED, "", true, "successfully rolled out"),
    (
        "set image deployment/web main=missing:v1",
        "",
        true,
        "updated",
    ),
    (WEB_SIZES, "", true, "[8 5]"),
    ("scale deployment web --replicas=30", "", true, "scaled"),
    (WEB_SIZES, "", true, "[20 13]"),
    // The next one takes the place of both.
    ("set env deployment/web A=b", "", true, "updated"),
    (
        "get rs -l app=web -o jsonpath={.items[2].metadata.name}",
        "",
        true,
        "web-",
    ),
    (
        "set image deployment/web main=hello:v1",
        "",
        true,
        "updated",
    ),
    (WEB_UPDATED, "", true, "successfully rolled out"),
    (WEB_SIZES, "", true, "[0 0 0 30]"),
    ("delete deployment web", "", true, "deleted"),
    // One after the other, and no history.
    ("apply -f -", ONE, true, "created"),
    (
        "wait deployment/one --for=condition=Available --timeout=60s",
        "",
        true,
        "met",
    ),
    ("set env deployment/one A=b", "", true, "updated"),
    (
        "rollout status deployment/one --timeout=60s",
        "",
        true,
        "successfully rolled out",
    ),
    (
        "get rs -l app=one -o jsonpath=[{.items[*].spec.replicas}]",
        "",
        true,
        "[1]",
    ),
];
