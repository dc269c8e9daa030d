//! Node selection and preemption (sig-scheduling).

use super::Step;

/// Each requires a node that does not exist yet, or never will.
const PICKY: &str = r#"
apiVersion: v1
kind: Pod
metadata: { name: picky }
spec:
  nodeSelector: { conformance: shelf }
  containers: [{ name: main, image: "hello:v1" }]
---
apiVersion: v1
kind: Pod
metadata: { name: huge }
spec: { containers: [{ name: main, image: "hello:v1", resources: { requests: { cpu: 1k } } }] }
"#;

const DOOR: &str = r#"
apiVersion: v1
kind: Pod
metadata: { name: door }
spec:
  nodeSelector: { conformance: shelf }
  terminationGracePeriodSeconds: 1
  containers: [{ name: main, image: "toolbox:v1", args: [sleep], ports: [{ containerPort: 80, hostPort: 21018 }] }]
"#;

/// The same port, on one address; and of another protocol.
const DOORS: &str = r#"
apiVersion: v1
kind: Pod
metadata: { name: same-door }
spec:
  nodeSelector: { conformance: shelf }
  terminationGracePeriodSeconds: 1
  containers: [{ name: main, image: "toolbox:v1", args: [sleep], ports: [{ containerPort: 80, hostPort: 21018, hostIP: 127.0.0.1 }] }]
---
apiVersion: v1
kind: Pod
metadata: { name: window }
spec:
  nodeSelector: { conformance: shelf }
  terminationGracePeriodSeconds: 1
  containers: [{ name: main, image: "toolbox:v1", args: [sleep], ports: [{ containerPort: 80, hostPort: 21018, protocol: UDP }] }]
"#;

/// An extended resource that only one node has.
const SLOTS: &str = r#"patch node node-1 --subresource=status -p {"status":{"capacity":{"example.com/slot":"2"},"allocatable":{"example.com/slot":"2"}}}"#;
const NO_SLOTS: &str = r#"patch node node-1 --subresource=status -p {"status":{"capacity":{"example.com/slot":null},"allocatable":{"example.com/slot":null}}}"#;

/// The finalizer keeps a preempted pod for inspection.
const CHEAP: &str = r#"
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: { name: conformance-cheap }
value: 10
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: { name: conformance-dear }
value: 1000
---
apiVersion: v1
kind: Pod
metadata: { name: cheap, finalizers: [example.com/held] }
spec:
  priorityClassName: conformance-cheap
  containers: [{ name: main, image: "hello:v1", resources: { limits: { example.com/slot: 1 } } }]
"#;

const DEAR: &str = r#"
apiVersion: v1
kind: Pod
metadata: { name: dear }
spec:
  priorityClassName: conformance-dear
  containers: [{ name: main, image: "hello:v1", resources: { limits: { example.com/slot: 2 } } }]
"#;

const VITAL: &str = r#"
apiVersion: v1
kind: Pod
metadata: { name: vital }
spec:
  priorityClassName: system-cluster-critical
  containers: [{ name: main, image: "hello:v1", resources: { limits: { example.com/slot: 1 } } }]
"#;

const CROWD: &str = r#"
apiVersion: apps/v1
kind: ReplicaSet
metadata: { name: cheap }
spec:
  selector: { matchLabels: { price: cheap } }
  template:
    metadata: { labels: { price: cheap } }
    spec:
      priorityClassName: conformance-cheap
      containers: [{ name: main, image: "hello:v1", resources: { limits: { example.com/slot: 1 } } }]
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: { name: dear }
spec:
  selector: { matchLabels: { price: dear } }
  template:
    metadata: { labels: { price: dear } }
    spec:
      priorityClassName: conformance-dear
      containers: [{ name: main, image: "hello:v1", resources: { limits: { example.com/slot: 1 } } }]
"#;

pub const STEPS: &[Step] = &[
    ("apply -f -", PICKY, true, "created"),
    (
        "describe pod picky",
        "",
        true,
        "2 node(s) didn't match Pod's node affinity/selector",
    ),
    ("describe pod huge", "", true, "2 Insufficient cpu"),
    ("label node node-1 conformance=shelf", "", true, "labeled"),
    (
        "wait pod/picky --for=condition=Ready --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "get pod picky -o jsonpath={.spec.nodeName}",
        "",
        true,
        "node-1",
    ),
    // A host port belongs to one pod, whatever address it names.
    ("apply -f -", DOOR, true, "created"),
    (
        "wait pod/door --for=condition=Ready --timeout=60s",
        "",
        true,
        "met",
    ),
    ("apply -f -", DOORS, true, "created"),
    (
        "wait pod/window --for=condition=Ready --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "describe pod same-door",
        "",
        true,
        "1 node(s) didn't have free ports for the requested pod ports",
    ),
    ("delete pod door", "", true, "deleted"),
    (
        "wait pod/same-door --for=condition=Ready --timeout=60s",
        "",
        true,
        "met",
    ),
    // A pod of lower priority is preempted, and its status says why.
    (SLOTS, "", true, "patched"),
    ("apply -f -", CHEAP, true, "created"),
    (
        "wait pod/cheap --for=condition=Ready --timeout=60s",
        "",
        true,
        "met",
    ),
    ("apply -f -", DEAR, true, "created"),
    (
        r#"get pod cheap -o jsonpath={.status.conditions[?(@.type=="DisruptionTarget")].reason}"#,
        "",
        true,
        "PreemptionByScheduler",
    ),
    (
        r#"patch pod cheap --type=json -p [{"op":"remove","path":"/metadata/finalizers"}]"#,
        "",
        true,
        "patched",
    ),
    ("wait pod/cheap --for=delete --timeout=60s", "", true, ""),
    (
        "wait pod/dear --for=condition=Ready --timeout=60s",
        "",
        true,
        "met",
    ),
    ("apply -f -", VITAL, true, "created"),
    (
        "wait pod/vital --for=condition=Ready --timeout=60s",
        "",
        true,
        "met",
    ),
    ("get pod dear", "", false, "NotFound"),
    ("delete pod vital", "", true, "deleted"),
    // Of several candidates, the one with the lowest priority is preempted.
    ("apply -f -", CROWD, true, "created"),
    (
        "wait rs/cheap rs/dear --for=jsonpath={.status.readyReplicas}=1 --timeout=60s",
        "",
        true,
        "replicaset.apps/dear condition met",
    ),
    ("apply -f -", VITAL, true, "created"),
    (
        "wait pod/vital --for=condition=Ready --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "get pods -l price -o jsonpath={range.items[*]}{.metadata.labels.price}={.status.phase},{end}",
        "",
        true,
        "cheap=Pending,dear=Running,",
    ),
    ("delete rs cheap dear", "", true, "\"dear\" deleted"),
    (
        "delete pod vital huge picky same-door window",
        "",
        true,
        "\"window\" deleted",
    ),
    (
        "delete priorityclass conformance-cheap conformance-dear",
        "",
        true,
        "deleted",
    ),
    (NO_SLOTS, "", true, "patched"),
    ("label node node-1 conformance-", "", true, "unlabeled"),
];
