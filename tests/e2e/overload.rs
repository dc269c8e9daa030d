//! Overload and scaling down, from outside.

use std::time::Duration;

use euston_tests::wait::until;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::web::{get_once, node_port};

/// The pod is on the other node.
const URL: &str = "http://127.0.0.2:31811";
const TIMEOUT: &str = "euston.dev/request-timeout-seconds";

async fn deploy(annotations: Value) -> (Cluster, Client) {
    let cluster = Cluster::start(&["--nodes", "2"]);
    cluster.push_guests(&["hello"]);
    let (client, labels) = (cluster.client().await, json!({"app": "web"}));
    let deployment = json!({
        "metadata": {"name": "web", "annotations": annotations},
        "spec": {"selector": {"matchLabels": labels}, "template": {
            "metadata": {"labels": labels, "annotations": {TIMEOUT: "300", "euston.dev/requests-at-once": "1"}},
            "spec": {"nodeName": "node-1", "containers": [{
                "name": "main", "image": "hello:v1", "resources": {"limits": {"cpu": "50m"}},
                "lifecycle": {"preStop": {"sleep": {"seconds": 30}}},
            }]},
        }},
    });
    let deployment: Deployment = serde_json::from_value(deployment).unwrap();
    Api::default_namespaced(client.clone())
        .create(&PostParams::default(), &deployment)
        .await
        .unwrap();
    node_port(&client, "web", 31_811).await;
    until("it responds", || get_once(URL)).await;
    (cluster, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_activator_sheds_load_for_a_cpu_bound_pod_of_another_node() {
    let (_cluster, client) = deploy(json!({"euston.dev/scale-to-zero": "60s"})).await;
    let services = Api::<Service>::default_namespaced(client);
    until("the Service has its pods' timeout", || async {
        let all = services.get("web").await.unwrap().annotations().clone();
        all.get(TIMEOUT).map(drop).ok_or(format!("{all:?}"))
    })
    .await;
    let mut requests = tokio::task::JoinSet::new();
    let refusal = loop {
        assert!(requests.len() < 800, "nothing is shed");
        requests.spawn(async { get_once(&format!("{URL}/work?n=2000000")).await });
        tokio::time::sleep(Duration::from_millis(10)).await;
        if let Some(Ok(Err(refusal))) = requests.try_join_next() {
            break refusal;
        }
    };
    assert!(
        refusal.starts_with("503") && refusal.contains("waiting for a pod"),
        "{refusal}"
    );
    requests.join_all().await;
    get_once(URL).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_that_is_scaled_away_has_its_request_timeout_to_terminate() {
    let (_cluster, client) = deploy(json!({})).await;
    let none = Patch::Merge(json!({"spec": {"replicas": 0}}));
    Api::<Deployment>::default_namespaced(client.clone())
        .patch("web", &PatchParams::default(), &none)
        .await
        .unwrap();
    let pods = Api::<Pod>::default_namespaced(client);
    let grace = until("the pod terminates", || async {
        let all = pods.list(&ListParams::default()).await.unwrap().items;
        all[0]
            .metadata
            .deletion_grace_period_seconds
            .ok_or("it runs".to_owned())
    });
    assert_eq!(grace.await, 305);
}
