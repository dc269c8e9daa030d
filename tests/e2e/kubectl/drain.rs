//! Taking nodes out of service: cordon, drain against a disruption budget, uncordon, taint.

use std::time::Instant;

use euston_tests::wait::PATIENCE;
use serde_json::Value;

use super::at_hand;
use crate::cluster::Cluster;

#[test]
fn a_node_is_drained_when_the_budget_allows_it() {
    let Some(kubectl) = at_hand().into_iter().next() else {
        return;
    };
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["hello"]);
    let expect = |line: &str, succeeds: bool, prints: &str| {
        kubectl.expect(&cluster, "default", line, "", (succeeds, prints));
    };
    // Waits until the ready pods are on these nodes, and no others are there.
    let settled = |nodes: &[&str]| {
        let end = Instant::now() + PATIENCE;
        loop {
            let line = "get pods -l app=shelf -o json";
            let (_, text) = kubectl.run(&cluster, "default", line, "");
            let pods: Value = serde_json::from_str(&text).unwrap();
            let stays = |pod: &&Value| pod["metadata"]["deletionTimestamp"].is_null();
            let stay = pods["items"].as_array().unwrap().iter().filter(stays);
            let place = |pod: &Value| match pod["status"]["phase"] == "Running" {
                true => pod["spec"]["nodeName"].as_str().map(str::to_owned),
                false => None,
            };
            let mut places: Vec<Option<String>> = stay.map(place).collect();
            places.sort_unstable();
            if places.iter().flatten().eq(nodes.iter()) && places.len() == nodes.len() {
                return;
            }
            assert!(Instant::now() < end, "wanted {nodes:?}, got {places:?}");
        }
    };

    expect("cordon node-2", true, "node/node-2 cordoned");
    expect(
        "create deployment shelf --image=hello:v1 --port=80",
        true,
        "created",
    );
    settled(&["node-1"]);
    expect("uncordon node-2", true, "node/node-2 uncordoned");
    expect(
        "create pdb shelf --selector=app=shelf --min-available=1",
        true,
        "created",
    );
    expect(
        "wait pdb/shelf --for=jsonpath={.status.currentHealthy}=1 --timeout=60s",
        true,
        "condition met",
    );
    // The budget protects the only replica, but the node is cordoned anyway.
    let end = Instant::now() + PATIENCE;
    loop {
        let line = "drain node-1 --timeout=1s";
        let (drained, text) = kubectl.run(&cluster, "default", line, "");
        assert!(!drained, "{text}");
        // On a busy machine the response may take more than a second.
        if text.contains("disruption budget") {
            break;
        }
        assert!(Instant::now() < end, "{text}");
    }
    expect("scale deploy/shelf --replicas=2", true, "scaled");
    settled(&["node-1", "node-2"]);
    expect(
        "wait pdb/shelf --for=jsonpath={.status.disruptionsAllowed}=1 --timeout=60s",
        true,
        "condition met",
    );
    expect("drain node-1 --timeout=60s", true, "node/node-1 drained");
    settled(&["node-2", "node-2"]);
    expect("uncordon node-1", true, "node/node-1 uncordoned");

    // This pod tolerates the taint for one second.
    let patient = r#"run patient --image=hello:v1 --overrides={"spec":{"nodeName":"node-2","tolerations":[{"key":"oven","operator":"Exists","effect":"NoExecute","tolerationSeconds":1}]}}"#;
    expect(patient, true, "pod/patient created");
    expect("taint nodes node-2 oven=hot:NoExecute", true, "tainted");
    expect(
        "wait pods -l app=shelf --field-selector=spec.nodeName=node-2 --for=delete --timeout=60s",
        true,
        "",
    );
    expect("wait pod/patient --for=delete --timeout=60s", true, "");
    settled(&["node-1", "node-1"]);
    expect("taint nodes node-2 oven-", true, "untainted");
}
