//! Scheduling that depends on other pods: anti-affinity and preemption.

use super::at_hand;
use crate::cluster::Cluster;

/// Two pods that do not want to share a node and take most of it, `CPU` each.
const REPLICAS: &str = "
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: important}
value: 1000
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shelf}
spec:
  replicas: 2
  selector: {matchLabels: {app: shelf}}
  template:
    metadata: {labels: {app: shelf}}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {labelSelector: {matchLabels: {app: shelf}}, topologyKey: kubernetes.io/hostname}
      containers:
      - {name: hello, image: 'hello:v1', resources: {requests: {cpu: CPU}}}
";

const IMPORTANT: &str = "
apiVersion: v1
kind: Pod
metadata: {name: till}
spec:
  priorityClassName: important
  containers:
  - {name: hello, image: 'hello:v1', resources: {requests: {cpu: CPU}}}
";

#[test]
fn an_important_pod_takes_the_place_of_one_that_shares_its_node_with_nobody() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["hello"]);
    let Some(kubectl) = at_hand().into_iter().next() else {
        return;
    };
    let run = |line: &str, input: &str| {
        let (success, text) = kubectl.run(&cluster, "default", line, input);
        assert!(success, "{line}: {text}");
        text
    };
    let cpu = run(
        "get nodes -o jsonpath={.items[0].status.allocatable.cpu}",
        "",
    );
    let millis: u32 = match cpu.trim().strip_suffix('m') {
        Some(millis) => millis.parse().unwrap(),
        None => cpu.trim().parse::<u32>().unwrap() * 1000,
    };
    let three_quarters = format!("{}m", millis / 4 * 3);
    run("apply -f -", &REPLICAS.replace("CPU", &three_quarters));
    run("rollout status deploy/shelf --timeout=60s", "");
    let nodes = run(
        "get pods -l app=shelf -o jsonpath={.items[*].spec.nodeName}",
        "",
    );
    let mut nodes: Vec<&str> = nodes.split_whitespace().collect();
    nodes.sort_unstable();
    assert_eq!(nodes, ["node-1", "node-2"]);
    run("apply -f -", &IMPORTANT.replace("CPU", &three_quarters));
    run("wait pod/till --for=condition=Ready --timeout=60s", "");
    run(
        "wait deploy/shelf --for=jsonpath={.status.readyReplicas}=1 --timeout=60s",
        "",
    );
}
