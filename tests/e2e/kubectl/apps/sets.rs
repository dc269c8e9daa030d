//! StatefulSets and DaemonSets.

use super::Step;

/// A replica is Ready while the test's file `/data/ready` exists.
const PEERS: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: peer, labels: { part: sets } }
spec:
  replicas: 3
  selector: { matchLabels: { app: peer } }
  template:
    metadata: { labels: { app: peer } }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: main
          image: toolbox:v1
          args: [sleep]
          readinessProbe: { exec: { command: [cat, /data/ready] }, periodSeconds: 1 }
          volumeMounts: [{ name: data, mountPath: /data }]
      volumes: [{ name: data, emptyDir: {} }]
"#;

const CROWD: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: crowd, labels: { part: sets } }
spec:
  replicas: 3
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: crowd } }
  template:
    metadata: { labels: { app: crowd } }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: main
          image: toolbox:v1
          args: [sleep]
          readinessProbe: { exec: { command: [cat, /none] }, periodSeconds: 1 }
"#;

const DAEMON: &str = r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: daemon, labels: { part: sets } }
spec:
  selector: { matchLabels: { app: daemon } }
  template:
    metadata: { labels: { app: daemon } }
    spec: { containers: [{ name: main, image: "hello:v1" }] }
"#;

const PEER_PHASES: &str = "get pods -l app=peer -o jsonpath=[{.items[*].status.phase}]";
const PEER_NAMES: &str = "get pods -l app=peer -o jsonpath=[{.items[*].metadata.name}]";
const DAEMONS_READY: &str =
    "wait daemonset/daemon --for=jsonpath={.status.numberReady}=2 --timeout=60s";

pub const STEPS: &[Step] = &[
    // Each replica waits for its predecessors to be Ready.
    ("apply -f -", PEERS, true, "created"),
    (PEER_PHASES, "", true, "[Running]"),
    ("exec peer-0 -- write /data/ready yes", "", true, ""),
    (PEER_PHASES, "", true, "[Running Running]"),
    (PEER_NAMES, "", true, "[peer-0 peer-1]"),
    ("exec peer-1 -- write /data/ready yes", "", true, ""),
    (PEER_PHASES, "", true, "[Running Running Running]"),
    ("exec peer-2 -- write /data/ready yes", "", true, ""),
    (
        "wait statefulset/peer --for=jsonpath={.status.readyReplicas}=3 --timeout=60s",
        "",
        true,
        "met",
    ),
    // A set with unready replicas does not scale down.
    ("exec peer-0 -- rm /data/ready", "", true, ""),
    ("exec peer-1 -- rm /data/ready", "", true, ""),
    ("exec peer-2 -- rm /data/ready", "", true, ""),
    (
        "wait pod/peer-0 pod/peer-1 pod/peer-2 --for=condition=Ready=false --timeout=60s",
        "",
        true,
        "met",
    ),
    ("scale statefulset peer --replicas=0", "", true, "scaled"),
    (
        "wait statefulset/peer --for=jsonpath={.status.observedGeneration}=2 --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "get pods -l app=peer -o jsonpath=[{.items[*].metadata.name}][{.items[*].metadata.deletionTimestamp}]",
        "",
        true,
        "[peer-0 peer-1 peer-2][]",
    ),
    // The lowest unready replica is removed in its turn, without becoming Ready.
    ("exec peer-2 -- write /data/ready yes", "", true, ""),
    ("exec peer-1 -- write /data/ready yes", "", true, ""),
    (
        "wait pod/peer-0 pod/peer-1 pod/peer-2 --for=delete --timeout=60s",
        "",
        true,
        "",
    ),
    // With parallel pod management, they start and stop together.
    ("apply -f -", CROWD, true, "created"),
    (
        "get pods -l app=crowd -o jsonpath=[{.items[*].status.phase}]",
        "",
        true,
        "[Running Running Running]",
    ),
    ("scale statefulset crowd --replicas=0", "", true, "scaled"),
    (
        "wait pod -l app=crowd --for=delete --timeout=60s",
        "",
        true,
        "",
    ),
    // Status conditions that other clients wrote are kept.
    (
        r#"patch statefulset crowd --subresource=status -p {"status":{"conditions":[{"type":"Patched","status":"True"}]}}"#,
        "",
        true,
        "patched",
    ),
    (
        "patch statefulset crowd -p {\"spec\":{\"replicas\":1}}",
        "",
        true,
        "patched",
    ),
    (
        "wait statefulset/crowd --for=jsonpath={.status.replicas}=1 --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "get statefulset crowd --subresource=status -o jsonpath={.status.conditions[0].type}",
        "",
        true,
        "Patched",
    ),
    // A daemon's pod that failed is replaced.
    ("apply -f -", DAEMON, true, "created"),
    (DAEMONS_READY, "", true, "met"),
    (
        "POD=get pods -l app=daemon -o jsonpath={.items[0].metadata.name}",
        "",
        true,
        "daemon-",
    ),
    (
        "patch pod $POD --subresource=status -p {\"status\":{\"phase\":\"Failed\"}}",
        "",
        true,
        "patched",
    ),
    ("wait pod/$POD --for=delete --timeout=60s", "", true, ""),
    (DAEMONS_READY, "", true, "met"),
    // Rolling back a stuck update does not restart the pods that were not updated.
    (
        "set image daemonset/daemon main=missing:v1",
        "",
        true,
        "updated",
    ),
    (
        "get pods -l app=daemon -o jsonpath={.items[*].spec.containers[0].image}",
        "",
        true,
        "missing:v1",
    ),
    (
        "POD=get pods -l app=daemon --field-selector=status.phase=Running -o jsonpath={.items[*].metadata.name}",
        "",
        true,
        "daemon-",
    ),
    ("rollout undo daemonset/daemon", "", true, "rolled back"),
    (
        "rollout status daemonset/daemon --timeout=60s",
        "",
        true,
        "successfully rolled out",
    ),
    (
        "get pod $POD -o jsonpath=[{.metadata.deletionTimestamp}]{.status.containerStatuses[0].restartCount}",
        "",
        true,
        "[]0",
    ),
    // Its nodes may change.
    (
        r#"patch daemonset daemon -p {"spec":{"template":{"spec":{"nodeSelector":{"colour":"blue"}}}}}"#,
        "",
        true,
        "patched",
    ),
    (
        "wait pod -l app=daemon --for=delete --timeout=60s",
        "",
        true,
        "",
    ),
    ("label node node-2 colour=blue", "", true, "labeled"),
    (
        "wait daemonset/daemon --for=jsonpath={.status.numberReady}=1 --timeout=60s",
        "",
        true,
        "met",
    ),
    (
        "get pods -l app=daemon -o jsonpath=[{.items[*].spec.nodeName}]",
        "",
        true,
        "[node-2]",
    ),
    (
        "label node node-2 colour=green --overwrite",
        "",
        true,
        "labeled",
    ),
    (
        "wait pod -l app=daemon --for=delete --timeout=60s",
        "",
        true,
        "",
    ),
    // Its history consists of ControllerRevisions, which users can read and delete.
    (
        "POD=get controllerrevisions -l app=daemon --sort-by=.revision -o jsonpath={.items[-1:].metadata.name}",
        "",
        true,
        "daemon-",
    ),
    ("delete controllerrevision $POD", "", true, "deleted"),
    (
        "get controllerrevisions -l app=daemon --sort-by=.revision -o jsonpath={.items[-1:].data.spec.template.spec.nodeSelector}",
        "",
        true,
        "blue",
    ),
    (
        "delete statefulsets,daemonsets -l part=sets",
        "",
        true,
        "\"daemon\" deleted",
    ),
    ("get pods", "", true, "No resources found"),
];
