//! Nodes that cannot reach each other for a while, and a slow network.
//!
//! In the test's network namespace, a routing rule drops traffic to
//! one node's agent. Its heartbeats still arrive, so the cluster considers it healthy, and only the
//! tunnels to it are dead.

use std::process::Command;
use std::time::{Duration, Instant};

use euston_tests::wait::until;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::api::{Api, PostParams};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::Site;
use crate::cluster::guest;
use crate::web;

/// Longer than a node waits for a silent peer.
const CUT: Duration = Duration::from_secs(20);
/// The bytes sent over the slow network: many times what is in flight at once.
const LONG: usize = 3_000_000;

fn change(program: &str, arguments: &str) -> Result<(), String> {
    let out = Command::new(program)
        .args(arguments.split(' '))
        .output()
        .map_err(|error| error.to_string())?;
    let stderr = String::from_utf8_lossy(&out.stderr);
    match out.status.success() {
        true => Ok(()),
        false => Err(format!("{program} {arguments}: {stderr}")),
    }
}

fn ip(arguments: &str) {
    change("ip", arguments).unwrap();
}

async fn create(client: &kube::Client, name: &str, main: Value, port: u16) {
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let labels = json!({ "app": name });
    let spec = json!({ "nodeName": "w2", "containers": [main] });
    let pod = json!({ "metadata": { "name": name, "labels": labels }, "spec": spec });
    let pod = serde_json::from_value(pod).unwrap();
    pods.create(&PostParams::default(), &pod).await.unwrap();
    let services: Api<Service> = Api::namespaced(client.clone(), "default");
    let ports = json!([{ "port": 80, "nodePort": port }]);
    let spec = json!({ "type": "NodePort", "selector": labels, "ports": ports });
    let service = json!({ "metadata": { "name": name }, "spec": spec });
    let service = serde_json::from_value(service).unwrap();
    let params = PostParams::default();
    services.create(&params, &service).await.unwrap();
}

/// Sends `bytes` bytes and checks the count that the server reports.
async fn count(at: &str, bytes: usize) -> Result<(), String> {
    let exchange = async {
        let mut stream = TcpStream::connect(at).await?;
        stream.write_all(&vec![7; bytes]).await?;
        stream.shutdown().await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    match exchange.await {
        Ok(answer) if answer == bytes.to_string() => Ok(()),
        other => Err(format!("{other:?}")),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_cut_off_is_reached_again_as_if_nothing_had_been() {
    if !test_support::isolation::can_configure_network() {
        return test_support::missing("root and a network namespace");
    }
    // Move the rule for local delivery, which is first by default, behind the rules added later.
    ip("rule add pref 100 lookup local");
    ip("rule del pref 0");
    let site = Site::new();
    let mut server = site.server(1, None, &["--no-agent"]);
    let _agents = [site.agent(1), site.agent(2)];
    let client = server.client().await;
    for name in ["hello", "wires"] {
        let file = guest(&format!("{name}.wasm"));
        site.ask("s1", &["image", "push", &file, &format!("{name}:v1")]);
    }
    let hello = json!({ "name": "main", "image": "hello:v1", "ports": [{ "containerPort": 80 }] });
    create(&client, "hello", hello, 31_080).await;
    let wires = json!({ "name": "main", "image": "wires:v1", "args": ["count", "80"] });
    create(&client, "wires", wires, 31_081).await;
    // Asked on the other node.
    let first = site.address(101);
    let (hello, wires) = (format!("http://{first}:31080/"), format!("{first}:31081"));
    let both = async || {
        until("both pods answer", || async {
            web::get(&web::client(), &hello).await?;
            count(&wires, 1000).await
        })
        .await;
    };
    both().await;

    let cut = format!(
        "to {}/32 ipproto tcp dport 10250 blackhole",
        site.address(102)
    );
    // A connection that was opened before the partition.
    let mut open = TcpStream::connect(&wires).await.unwrap();
    open.write_all(b"half of it").await.unwrap();
    ip(&format!("rule add pref 10 {cut}"));
    let begun = Instant::now();
    open.write_all(b"and the rest").await.unwrap();
    let mut answer = Vec::new();
    // It fails or ends without a response, instead of hanging.
    let _ = open.read_to_end(&mut answer).await;
    assert_eq!(answer, b"", "the node was cut off");
    let ended = begun.elapsed();
    let late = tokio::time::timeout(CUT, web::get(&web::client(), &hello)).await;
    assert!(!matches!(late, Ok(Ok(_))), "the node was cut off: {late:?}");
    ip(&format!("rule del pref 10 {cut}"));
    let healed = Instant::now();
    both().await;
    let again = healed.elapsed();
    eprintln!(
        "an open connection ended {ended:?} after the cut; all was well {again:?} after its end"
    );

    // Without a control plane to remove its endpoints, a node finds out by itself that another is unreachable.
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let main = json!({ "name": "main", "image": "hello:v1" });
    let near = json!({
        "metadata": { "name": "near", "labels": { "app": "hello" } },
        "spec": { "nodeName": "w1", "containers": [main] },
    });
    let near = serde_json::from_value(near).unwrap();
    pods.create(&PostParams::default(), &near).await.unwrap();
    let env = format!("{hello}env");
    let served_by = async |pod: &str| {
        until(&format!("{pod} responds"), || async {
            let text = web::get_once(&env).await?;
            text.contains(&format!("HOSTNAME={pod}"))
                .then_some(())
                .ok_or(text)
        })
        .await;
    };
    served_by("near").await;
    server.kill();
    ip(&format!("rule add pref 10 {cut}"));
    for _ in 0..4 {
        // The connection's own timeout is 30 s.
        let response = tokio::time::timeout(CUT, web::get_once(&hello)).await;
        response
            .expect("it waits for the unreachable node")
            .unwrap();
    }
    ip(&format!("rule del pref 10 {cut}"));
    served_by("hello").await;
    both().await;

    let slow = "qdisc add dev lo root netem delay 5ms 2ms loss 0.5%";
    // Kernels without netem get packet loss from nftables, without the delay.
    let lossy = "add table inet lossy { chain input { type filter hook input priority 0 ; numgen random mod 200 0 drop ; } ; }";
    // With loopback's 64 KiB packets, the transfer would hardly lose one.
    ip("link set lo mtu 1500 gso_max_segs 1");
    if let Err(why) = change("tc", slow).or_else(|_| change("nft", lossy)) {
        return test_support::missing(&format!("netem or nftables: {why}"));
    }
    count(&wires, LONG).await.unwrap();
    both().await;
}
