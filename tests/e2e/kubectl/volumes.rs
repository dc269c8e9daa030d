//! Claims and volumes, as users of kubectl know them.

use super::steps::Step;
use super::{Kubectl, at_hand};
use crate::cluster::Cluster;

const CLAIM: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: data }
spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
";

/// As a StatefulSet makes it: the same name and claim again and again.
const POD: &str = "
apiVersion: v1
kind: Pod
metadata: { name: db-0 }
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - name: main
      image: toolbox:v1
      args: [sleep]
      volumeMounts: [{ name: data, mountPath: /data }]
  volumes: [{ name: data, persistentVolumeClaim: { claimName: data } }]
";

const READY: Step = (
    "wait pod/db-0 --for=condition=Ready --timeout=50s",
    "",
    true,
    "condition met",
);

const DATA_STAYS: &[Step] = &[
    ("get sc", "", true, "local-path (default)"),
    ("apply -f -", CLAIM, true, "created"),
    // Its first pod chooses the node.
    (
        "wait pvc/data --for=jsonpath={.status.phase}=Pending --timeout=50s",
        "",
        true,
        "condition met",
    ),
    ("apply -f -", POD, true, "created"),
    READY,
    ("get pvc data", "", true, "Bound"),
    ("describe pvc data", "", true, "db-0"),
    ("exec -i db-0 -- put /data/a", "eggs", true, ""),
    ("delete pod db-0", "", true, "deleted"),
    ("apply -f -", POD, true, "created"),
    READY,
    ("exec db-0 -- cat /data/a", "", true, "eggs"),
];

const CLAIM_GOES: &[Step] = &[
    // Until then, its status is from before the kill.
    (
        "wait pod/db-0 --for=jsonpath={.status.containerStatuses[0].restartCount}=1 --timeout=50s",
        "",
        true,
        "condition met",
    ),
    READY,
    ("exec db-0 -- cat /data/a", "", true, "eggs"),
    // A claim can be expanded.
    (
        "patch pvc data -p {\"spec\":{\"resources\":{\"requests\":{\"storage\":\"2Gi\"}}}}",
        "",
        true,
        "patched",
    ),
    (
        "wait pvc/data --for=jsonpath={.status.capacity.storage}=2Gi --timeout=50s",
        "",
        true,
        "condition met",
    ),
    // A claim in use stays until its pod is gone.
    ("delete pvc data --wait=false", "", true, "deleted"),
    ("get pvc data", "", true, "Terminating"),
    ("exec db-0 -- cat /data/a", "", true, "eggs"),
    ("delete pod db-0", "", true, "deleted"),
    ("wait pvc/data --for=delete --timeout=50s", "", true, ""),
    ("wait pv --all --for=delete --timeout=50s", "", true, ""),
    ("get pv", "", true, "No resources found"),
];

const FILES: &str = "
apiVersion: v1
kind: ConfigMap
metadata: { name: conf }
data: { app.conf: one, other.conf: two }
---
apiVersion: v1
kind: Pod
metadata: { name: files }
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - name: main
      image: toolbox:v1
      args: [sleep]
      env: [{ name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }]
      volumeMounts:
        - { name: conf, mountPath: /etc/app/app.conf, subPath: app.conf }
        - { name: conf, mountPath: /app.conf, subPath: app.conf }
        - { name: conf, mountPath: /conf }
        - { name: own, mountPath: /own }
        - { name: memory, mountPath: /memory }
        - { name: work, mountPath: /mine, subPathExpr: $(POD)/log }
        - { name: work, mountPath: /work }
        - { name: work, mountPath: /readonly, readOnly: true }
        - { name: small, mountPath: /small }
  volumes:
    - { name: conf, configMap: { name: conf } }
    - { name: memory, emptyDir: { medium: Memory, sizeLimit: 1Mi } }
    - { name: work, emptyDir: {} }
    - { name: small, emptyDir: { sizeLimit: 1Ki } }
    - name: own
      ephemeral: { volumeClaimTemplate: { spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Mi } } } } }
";

/// It may keep less than [`LARGE`].
const GREEDY: &str = "
apiVersion: v1
kind: Pod
metadata: { name: greedy }
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - { name: main, image: toolbox:v1, args: [sleep], resources: { limits: { ephemeral-storage: 96Ki } } }
";

const LARGE: &str = match std::str::from_utf8(&[b'x'; 100_000]) {
    Ok(text) => text,
    Err(_) => "",
};

const ALL_SORTS: &[Step] = &[
    ("apply -f -", GREEDY, true, "created"),
    ("apply -f -", FILES, true, "created"),
    (
        "wait pod/files --for=condition=Ready --timeout=50s",
        "",
        true,
        "condition met",
    ),
    ("exec files -- cat /etc/app/app.conf", "", true, "one"),
    ("exec files -- cat /etc/app/other.conf", "", false, ""),
    // There is room for others beside it.
    ("exec -i files -- put /etc/app/more.conf", "x", true, ""),
    ("exec files -- cat /app.conf", "", true, "one"),
    ("exec files -- cat /conf/other.conf", "", true, "two"),
    ("exec -i files -- put /own/a", "eggs", true, ""),
    ("get pvc files-own", "", true, "Bound"),
    ("exec -i files -- put /memory/a", "milk", true, ""),
    ("exec files -- cat /memory/a", "", true, "milk"),
    ("exec -i files -- put /mine/a", "flour", true, ""),
    ("exec files -- cat /work/files/log/a", "", true, "flour"),
    ("exec files -- cat /readonly/files/log/a", "", true, "flour"),
    ("exec -i files -- put /readonly/b", "x", false, ""),
    // Beside volumes a container has files of its own.
    ("exec -i files -- put /tmp/a", "salt", true, ""),
    ("exec files -- cat /tmp/a", "", true, "salt"),
    (
        "wait pod/greedy --for=condition=Ready --timeout=50s",
        "",
        true,
        "condition met",
    ),
    ("exec greedy -- cat /tmp/a", "", false, ""),
    ("exec -i greedy -- put /tmp/a", LARGE, true, ""),
    // A file takes at least one disk block, which exceeds this volume's limit.
    ("exec -i files -- put /small/a", "x", true, ""),
    (
        "wait pod/files --for=jsonpath={.status.reason}=Evicted --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "describe pod files",
        "",
        true,
        "Usage of EmptyDir volume \"small\" exceeds the limit \"1Ki\".",
    ),
    (
        "wait pod/greedy --for=jsonpath={.status.reason}=Evicted --timeout=50s",
        "",
        true,
        "condition met",
    ),
    (
        "describe pod greedy",
        "",
        true,
        "usage exceeds the total limit of containers 96Ki.",
    ),
    ("delete pod files greedy", "", true, "deleted"),
    // It goes with its pod.
    (
        "wait pvc/files-own --for=delete --timeout=50s",
        "",
        true,
        "",
    ),
];

fn run(kubectl: &Kubectl, cluster: &Cluster, steps: &[Step]) {
    for (line, input, succeeds, prints) in steps {
        kubectl.expect(cluster, "default", line, input, (*succeeds, prints));
    }
}

#[test]
fn a_claims_data_outlives_pods_and_kill_9_and_goes_with_the_claim() {
    let Some(kubectl) = at_hand().pop() else {
        return;
    };
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["toolbox"]);
    run(&kubectl, &cluster, DATA_STAYS);
    let cluster = cluster.kill_and_restart();
    run(&kubectl, &cluster, CLAIM_GOES);
    run(&kubectl, &cluster, ALL_SORTS);
}

#[test]
fn a_deleted_node_that_registers_again_becomes_ready() {
    let Some(kubectl) = at_hand().pop() else {
        return;
    };
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["toolbox"]);
    // Pulling the image makes the node update its status.
    let pod = r#"run a --image=toolbox:v1 --overrides={"spec":{"nodeName":"node-1"}} -- sleep"#;
    let created = "wait node/node-1 --for=create --timeout=50s";
    let ready = "wait node/node-1 --for=condition=Ready --timeout=30s";
    run(
        &kubectl,
        &cluster,
        &[
            ("delete node node-1", "", true, "deleted"),
            (pod, "", true, "created"),
            (created, "", true, "condition met"),
            (ready, "", true, "condition met"),
        ],
    );
}

#[test]
fn a_pod_whose_data_is_on_a_node_that_is_gone_says_so() {
    let Some(kubectl) = at_hand().pop() else {
        return;
    };
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["toolbox"]);
    run(
        &kubectl,
        &cluster,
        &[
            ("cordon node-1", "", true, "cordoned"),
            ("apply -f -", CLAIM, true, "created"),
            ("apply -f -", POD, true, "created"),
            READY,
            ("uncordon node-1", "", true, "uncordoned"),
            ("delete pod db-0", "", true, "deleted"),
            // A status update that is still pending would register the node again.
            (
                "wait node/node-2 --for=jsonpath={.status.images[0].names[0]} --timeout=50s",
                "",
                true,
                "condition met",
            ),
            ("delete node node-2", "", true, "deleted"),
            ("apply -f -", POD, true, "created"),
            (
                "wait pod/db-0 --for=condition=PodScheduled=false --timeout=50s",
                "",
                true,
                "condition met",
            ),
            (
                "describe pod db-0",
                "",
                true,
                "0/1 nodes are available: 1 node(s) didn't match PersistentVolume's node affinity.",
            ),
        ],
    );
}
