//! Subscriptions of `wasmcloud:messaging` through the loss of the leader.

use euston_tests::wait::until;
use serde_json::json;

use super::Site;
use crate::cluster::guest;
use crate::events::messaging::{SUBSCRIPTIONS, Sender, deployment, start};

#[tokio::test(flavor = "multi_thread")]
async fn a_running_pod_subscribes_again_with_a_new_leader() {
    let site = Site::new();
    let mut server = site.server(1, None, &[]);
    let _agent = site.agent(1);
    let client = &server.client().await;
    site.ask(
        "s1",
        &["image", "push", &guest("messenger.wasm"), "messenger:v1"],
    );
    let mut worker = deployment(
        "default",
        "worker",
        "messenger",
        1,
        json!({SUBSCRIPTIONS: "task"}),
    );
    worker["spec"]["template"]["spec"]["nodeName"] = json!("w1");
    start(client, worker).await;
    let sender = Sender::start(client, "default", &site.address(101)).await;
    let reply = sender.call("request?subject=task").await;
    assert!(reply.starts_with("worker-"), "{reply}");

    server.kill();
    let _server = site.server(1, None, &[]);
    until("the same pod replies", || async {
        let found = sender.call("request?subject=task&ms=2000").await;
        (found == reply).then_some(()).ok_or(found)
    })
    .await;
}
