//! The rollout check, under real traffic on two nodes.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use euston_tests::wait::until;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::web;

const PORT: u16 = 31_733;

/// Rolls out a template, and returns the Deployment once its check has this result and the rollout is complete.
async fn release(api: &Api<Deployment>, memory: &str, reason: Option<&str>) -> Value {
    let labels = json!({"app": "web"});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "annotations": {"euston.dev/rollout-check": "true"}},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": {
            "nodeSelector": {"kubernetes.io/hostname": "node-2"},
            "containers": [{"name": "main", "image": "hello:v1", "ports": [{"containerPort": 80}],
                "resources": {"limits": {"memory": memory}}}],
        }}},
    });
    let params = PatchParams::apply("test").force();
    let applied = api.patch("web", &params, &Patch::Apply(deployment)).await;
    applied.unwrap();
    until("the rollout ends", || async {
        let found = json!(api.get("web").await.unwrap());
        let status = &found["status"];
        let is_over = status["observedGeneration"] == found["metadata"]["generation"]
            && condition(&found, "Progressing")["reason"] == "NewReplicaSetAvailable"
            && condition(&found, "RolloutCheck")["reason"].as_str() == reason;
        let seen = status.to_string();
        is_over.then_some(found).ok_or(seen)
    })
    .await
}

fn condition<'a>(deployment: &'a Value, type_: &str) -> &'a Value {
    let all = deployment["status"]["conditions"].as_array();
    let found = all.into_iter().flatten().find(|one| one["type"] == type_);
    found.unwrap_or(&Value::Null)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_traps_is_rolled_back_and_others_complete() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    let client = cluster.client().await;
    cluster.push_guests(&["hello"]);
    web::node_port(&client, "web", PORT).await;
    let api: Api<Deployment> = Api::default_namespaced(client.clone());
    release(&api, "64Mi", None).await;
    release(&api, "65Mi", Some("NoTraffic")).await;

    // Requests enter through the first node. They need more memory than the bad release has.
    let url = format!("http://127.0.0.1:{PORT}/alloc?mib=9");
    until("it responds", || web::get_once(&url)).await;
    let (sent, failed) = (AtomicU64::new(0), AtomicU64::new(0));
    let load = async {
        let http = web::client();
        loop {
            let outcome = web::get(&http, &url).await;
            failed.fetch_add(u64::from(outcome.is_err()), Relaxed);
            sent.fetch_add(1, Relaxed);
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let releases = async {
        until("there is traffic", || async {
            let sent = sent.load(Relaxed);
            (sent >= 200).then_some(()).ok_or(sent.to_string())
        })
        .await;
        let restored = release(&api, "8Mi", Some("RolledBack")).await;
        let container = &restored["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(container["resources"]["limits"]["memory"], "65Mi");
        let message = condition(&restored, "RolloutCheck")["message"].as_str();
        let (_, cause) = message.unwrap().split_once("First error:").unwrap();
        assert!(cause.contains("memory"), "{cause}");
        let events: Api<Event> = Api::default_namespaced(client.clone());
        until("there is an event", || async {
            let params = ListParams::default().fields("reason=RolledBack");
            let all = events.list(&params);
            let all = all.await.unwrap().items;
            let found = all.iter().any(|one| one.message.as_deref() == message);
            found.then_some(()).ok_or(format!("{all:?}"))
        })
        .await;
        let harmed = failed.load(Relaxed);
        assert!(harmed > 0 && harmed * 20 < sent.load(Relaxed), "{harmed}");

        release(&api, "66Mi", Some("Passed")).await;
        assert_eq!(failed.load(Relaxed), harmed);
    };
    tokio::select! {
        () = load => {}
        () = Box::pin(releases) => {}
    }
}
