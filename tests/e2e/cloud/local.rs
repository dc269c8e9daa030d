//! The local provider, whose machines are real agents.

use std::process::{Command, Stdio};

use euston_tests::wait::until;
use rustix::process::{Pid, Signal, kill_process};

use super::{Kubectl, POOL_IS_SERVED, load_balancer, pool, repository};
use crate::cluster::{Cluster, binary, finish, free_port};
use crate::web::get_once;

const POOL_NODES: &str = "get nodes -l cloud.euston.dev/pool -o jsonpath={.items[*].metadata.name}";

async fn start(more: &[&str]) -> (Cluster, Kubectl) {
    let cluster = Cluster::start(&[&["--cloud-provider", "local"], more].concat());
    let kubectl = Kubectl(cluster.kubeconfig());
    kubectl.until(POOL_IS_SERVED, |_| true).await;
    (cluster, kubectl)
}

fn deployment(name: &str, replicas: u32, pod_spec: &str) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {name}}}\nspec:\n  replicas: {replicas}\n  selector: {{matchLabels: {{app: {name}}}}}\n  \
         template:\n    metadata: {{labels: {{app: {name}}}}}\n    spec: {{terminationGracePeriodSeconds: 1, {pod_spec}}}\n"
    )
}

mod nightly {
    use super::*;

    #[test]
    fn the_rush_hour_example_loses_no_request() {
        let example = Command::new("python3")
            .arg(repository().join("wasm-examples/rush_hour.py"))
            .arg(binary())
            .args([
                format!("--api-port={}", free_port()),
                format!("--agent-port={}", free_port()),
            ])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = finish(example, "rush_hour.py");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && text.contains("and 0 failed."),
            "{text}"
        );
    }
}

#[tokio::test]
async fn a_pool_adds_replaces_and_returns_its_nodes() {
    let (cluster, kubectl) = start(&[]).await;
    for (name, spec, expect) in [
        ("a", "minSize: 2, maxSize: 1", "spec.minSize: Invalid value"),
        (
            "a",
            "minSize: -1, maxSize: 1",
            "spec.minSize: Invalid value: -1",
        ),
        ("a", "minSize: 0", "spec.maxSize: Required value"),
        (
            "a",
            "maxSize: 1, scaleDownDelay: soon",
            "spec.scaleDownDelay: Invalid value",
        ),
        (
            "a",
            "maxSize: 1, labels: {'a b': c}",
            "spec.labels: Invalid value",
        ),
        (
            "a",
            "maxSize: 1, taints: [{key: a, effect: Never}]",
            "spec.taints[0].effect: Unsupported value",
        ),
        (
            "a",
            "maxSize: 1, capacity: {cpu: 0}",
            "spec.capacity.cpu: Invalid value",
        ),
        (
            "a",
            "maxSize: 1, capacity: {memory: lots}",
            "spec.capacity.memory: Invalid value",
        ),
        ("a.b", "maxSize: 1", "metadata.name: Invalid value"),
    ] {
        let error = kubectl.run("apply -f -", &pool(name, spec)).unwrap_err();
        assert!(error.contains(expect), "{spec}: {error}");
    }

    cluster.push_guests(&["hello"]);
    let spec = "maxSize: 1, scaleDownDelay: 1h, instanceType: small, capacity: {cpu: 500m}, labels: {tier: web}, taints: [{key: web, effect: NoSchedule}]";
    kubectl.apply(&pool("web", spec));
    let on_pool = "nodeSelector: {tier: web}, tolerations: [{key: web}], containers: [{name: a, image: 'hello:v1', ports: [{containerPort: 80}]}]";
    kubectl.apply(&deployment("hello", 1, on_pool));
    kubectl.apply(&load_balancer(30_072));
    let address = "get service hello -o jsonpath={.status.loadBalancer.ingress[*].ip}";
    let url = format!(
        "http://{}:8000/",
        kubectl.until(address, |ip| !ip.is_empty()).await
    );
    until("the load balancer responds", || get_once(&url)).await;

    let first = kubectl.run(POOL_NODES, "").unwrap();
    let node = kubectl
        .run(&format!("get node {first} -o yaml"), "")
        .unwrap();
    for part in [
        &*format!("providerID: local:///{first}"),
        "kubernetes.io/zone: local",
        "instance-type: small",
        "cpu: 500m",
        "key: web",
    ] {
        assert!(node.contains(part), "{part}: {node}");
    }
    let columns = "NAME MIN MAX NODES READY STATUS AGE web 0 1 1 1 Stable";
    kubectl
        .until("get nodepools", |text| {
            text.split_whitespace()
                .collect::<Vec<_>>()
                .join(" ")
                .starts_with(columns)
        })
        .await;
    kubectl
        .shows(
            "describe nodepool web",
            "Adding 1 node(s) for 1 pending pod(s)",
        )
        .await;
    let secrets = "-n kube-system get secrets -o name";
    kubectl
        .until(secrets, |text| !text.contains("euston-token-"))
        .await;

    // The machine fails. Its Node is deleted, and its pod runs on a new one.
    let instances = std::fs::read_dir(cluster.dir.join("cloud"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let pid = std::fs::read_to_string(instances.join(&first).join("pid")).unwrap();
    kill_process(
        Pid::from_raw(pid.trim().parse().unwrap()).unwrap(),
        Signal::KILL,
    )
    .unwrap();
    kubectl
        .until(POOL_NODES, |names| {
            !names.is_empty() && !names.contains(&first)
        })
        .await;
    until("the replacement responds", || get_once(&url)).await;

    // A budget holds the deletion of the pool.
    kubectl
        .run(
            "create poddisruptionbudget hello --selector app=hello --min-available 1",
            "",
        )
        .unwrap();
    kubectl.run("delete nodepool web --wait=false", "").unwrap();
    kubectl
        .shows(
            "get events --field-selector reason=EvictionFailed",
            "disruption budget",
        )
        .await;
    get_once(&url).await.unwrap();
    kubectl.run("delete poddisruptionbudget hello", "").unwrap();
    kubectl.until(POOL_IS_SERVED, str::is_empty).await;
    assert_eq!(kubectl.run(POOL_NODES, "").unwrap(), "");
    assert_eq!(std::fs::read_dir(instances).unwrap().count(), 0);
    assert!(!kubectl.run(secrets, "").unwrap().contains("euston-node-"));

    kubectl
        .shows(
            "get service hello -o yaml",
            "service.kubernetes.io/load-balancer-cleanup",
        )
        .await;
    kubectl.run("delete service hello", "").unwrap();
    until("the address is released", || async {
        get_once(&url)
            .await
            .err()
            .filter(|error| error.contains("refused"))
            .ok_or_else(|| "it accepts connections".to_owned())
    })
    .await;
}

#[tokio::test]
async fn load_without_requests_moves_to_a_new_node() {
    let (cluster, kubectl) =
        start(&["--node-saturation-period=2s", "--node-capacity=cpu=50m"]).await;
    cluster.push_guests(&["spinner"]);
    kubectl.apply(&pool("spare", "maxSize: 1"));
    // An explicit request of zero keeps the limit, which spares the other tests, from becoming the request.
    let container = "containers: [{name: a, image: 'spinner:v1', resources: {requests: {cpu: 0}, limits: {cpu: 100m}}}]";
    kubectl.apply(&deployment("busy", 2, container));
    let nodes =
        "get pods --field-selector status.phase=Running -o jsonpath={.items[*].spec.nodeName}";
    kubectl
        .until(nodes, |nodes| {
            nodes.contains("spare-") && nodes.contains("node-1")
        })
        .await;
    kubectl
        .shows("describe nodepool spare", "because node-1 is saturated")
        .await;
}
