//! Releases that do not start, and what the commands say about them.

use euston_tests::wait::until;
use serde_json::{Value, json};
use test_support::loopback::free_node_port;

use crate::deploy::{euston, stdout};
use crate::harness::cluster::Cluster;
use crate::harness::events::{apply, get, until_object};
use crate::harness::site::assert_fails;
use crate::harness::web::get_once;

const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/default/deployments/web";

fn is_idle(deployment: &Value) -> bool {
    deployment["spec"]["replicas"] == 0 && deployment["status"]["replicas"].is_null()
}

async fn until_printed(cluster: &Cluster, line: &str, part: &str) {
    until(part, || async {
        let text = String::from_utf8(euston(cluster, line).stdout).unwrap();
        text.contains(part).then_some(()).ok_or(text)
    })
    .await;
}

#[tokio::test]
async fn an_idle_application_keeps_serving_and_is_not_rolled_back_to_a_failed_release() {
    let cluster = Cluster::start(&[]);
    let (client, port) = (cluster.client().await, free_node_port());
    let deploy =
        |rest: &str| format!("deploy --name web --scale-to-zero 2s --node-port {port} {rest}");
    let url = stdout(&cluster, &deploy("hello.wasm -e NAME=one"));
    let first_serves = async || assert!(get_once(&url).await.unwrap().contains("Hello, one!"));
    until_object(&client, DEPLOYMENT, is_idle).await;

    let crash = deploy("crasher.wasm --port 3000 --protocol http -- panic");
    assert_fails(&euston(&cluster, &crash), "web failed");
    first_serves().await;
    until_printed(&cluster, "app status web", "ContainerCrashed").await;
    // This one runs for longer than the idle time, and never opens its port.
    let stuck = deploy("wires.wasm --port 3000 --protocol http --timeout 8s -- deaf 81");
    assert_fails(&euston(&cluster, &stuck), "timed out");
    first_serves().await;

    stdout(&cluster, &deploy("hello.wasm -e NAME=two"));
    until_object(&client, DEPLOYMENT, is_idle).await;
    assert!(stdout(&cluster, "app rollback web").contains("revision 1 "));
    first_serves().await;
    let forced = euston(&cluster, "app rollback web --to 3 --timeout 8s");
    assert_fails(&forced, "Waiting for deployment/web: ");
    first_serves().await;
}

#[tokio::test]
async fn a_failing_exec_probe_and_an_ignored_annotation_are_named() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    stdout(&cluster, "image push wires.wasm wires:v1");
    let labels = json!({"app": "web"});
    let metadata =
        json!({"labels": labels, "annotations": {"euston.dev/response-size-limit": "1Mi"}});
    let container = json!({"name": "web", "image": "wires:v1", "args": ["deaf", "81"], "readinessProbe": {"exec": {"command": ["curl", "localhost"]}}});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "default", "name": "web"},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": metadata, "spec": {"containers": [container]}}},
    });
    apply(&client, deployment).await;
    for line in ["app status web", "status"] {
        until_printed(&cluster, line, "Readiness probe").await;
    }
    let events = "/api/v1/namespaces/default/events?fieldSelector=reason%3DIgnoredSetting";
    let events = get(&client, events).await.to_string();
    assert!(
        events.contains("response-size-limit does not limit"),
        "{events}"
    );
}
