//! `kubectl delete` returns although the deleted pods are replaced under the same names.

use super::Kubectl;
use crate::cluster::Cluster;

const SET: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: db }
spec:
  replicas: 16
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: db } }
  template:
    metadata: { labels: { app: db } }
    spec: { containers: [{ name: main, image: "hello:v1" }] }
"#;

const READY: &str = "wait statefulset/db --for=jsonpath={.status.readyReplicas}=16 --timeout=60s";
const UIDS: &str = r#"get pods -o jsonpath={range.items[*]}{.metadata.name}={.metadata.uid},{end}"#;

fn any_set_of_replicas_is_deleted_and_replaced(kubectl: &Kubectl) {
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["hello"]);
    let all: Vec<u32> = (0..16).collect();
    let sets: [&[u32]; 6] = [
        &[0, 5, 10],
        &[10, 0, 5],
        &[7],
        &[15, 2, 12, 3, 7, 0, 11],
        &[14, 9, 4],
        &all,
    ];
    let namespace = "deletion";
    let run = |line: &str, input: &str, prints: &str, retry: bool| {
        kubectl.does(&cluster, namespace, line, input, (true, prints), retry)
    };
    run(
        &format!("create namespace {namespace}"),
        "",
        "created",
        false,
    );
    run("apply -f -", SET, "created", false);
    run(READY, "", "met", false);
    for ordinals in sets {
        let before = run(UIDS, "", "db-15=", false);
        let names: Vec<_> = ordinals.iter().map(|n| format!("db-{n}")).collect();
        run(
            &format!("delete pod {} --timeout=30s", names.join(" ")),
            "",
            "deleted",
            false,
        );
        run(READY, "", "met", false);
        let after = run(UIDS, "", "db-15=", false);
        for pod in before.split_terminator(',') {
            let (name, _) = pod.split_once('=').unwrap();
            let was_deleted = names.iter().any(|deleted| deleted == name);
            assert!(
                after.contains(&format!("{name}=")),
                "{name} is missing: {after}"
            );
            assert_eq!(after.contains(pod), !was_deleted, "{pod}: {after}");
        }
    }
}
test_with_each_kubectl!(any_set_of_replicas_is_deleted_and_replaced);
