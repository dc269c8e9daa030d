//! A server and an agent get a new binary under load.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::harness::cluster::binary;
use crate::harness::events::until_object;
use crate::harness::installation::{Installation, ended, node_process, on, programs, slow_probe};
use crate::harness::traffic::Traffic;
use crate::harness::web;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_replaces_the_binary_and_fails_no_request() {
    let host = Installation::new();
    let (server, agent) = (host.server(&json!({})), host.agent());
    let client = server.client().await;
    let mut urls = Vec::new();
    for (node, port) in [("s1", 30_001), ("w1", 30_002)] {
        host.run((node, "hello"), port, on(node), slow_probe())
            .await;
        urls.extend([host.url(1, port).await, host.url(101, port).await]);
    }
    host.run(("tally", "tally"), 30_003, on("s1"), json!({}))
        .await;
    urls.push(host.url(1, 30_003).await);
    let backend = json!({"service": {"name": "s1", "port": {"number": 80}}});
    host.apply(json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": "all"}, "spec": {"defaultBackend": backend},
    }))
    .await;
    urls.push(
        host.url(1, web::gateway(&client, "s1").await.0.port())
            .await,
    );
    let readiness = async || [host.readiness("s1").await, host.readiness("w1").await];
    let before = readiness().await;
    let traffic = Traffic::begin(&urls);

    let installed = host.install(&binary());
    for (machine, name, url) in [(&server, "s1", &urls[0]), (&agent, "w1", &urls[3])] {
        let drip = format!("{url}/drip?n=5&ms=1000").parse().unwrap();
        let in_flight = web::client().get(drip).await.unwrap().into_body();
        host.reload(name).await.unwrap();
        let lines = http_body_util::BodyExt::collect(in_flight)
            .await
            .unwrap()
            .to_bytes();
        assert_eq!(String::from_utf8_lossy(&lines).lines().count(), 5);
        assert_eq!(programs(machine).await, [installed; 2]);
        traffic.went_on(name).await;
    }
    // The new program can be reloaded too, and reads the file again.
    host.configure("s1", &json!({"node-label": "reloaded=yes"}));
    let former = node_process(&server, None).await;
    kill_process(Pid::from_child(&server.child), Signal::HUP).unwrap();
    until_object(&client, "/api/v1/nodes/s1", |node| {
        node["metadata"]["labels"]["reloaded"] == "yes"
    })
    .await;
    node_process(&server, Some(former)).await;
    host.reload("s1").await.unwrap();
    traffic.went_on("SIGHUP").await;
    traffic.end().await;
    assert_eq!(readiness().await, before);

    for mut machine in [agent, server] {
        let node = node_process(&machine, None).await;
        kill_process(Pid::from_child(&machine.child), Signal::TERM).unwrap();
        ended(Pid::from_child(&machine.child)).await;
        assert!(machine.child.wait().unwrap().success());
        assert!(rustix::process::test_kill_process(node).is_err());
    }
    assert!(
        host.reload("s1")
            .await
            .unwrap_err()
            .contains("no server or agent runs")
    );
}
