//! How soon all nodes apply a change of a Service. Its selector alternates between two pods, and
//! each node's port is polled until the other pod responds.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::bail;
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::time::sleep;

use crate::cluster::{Cluster, IMAGE, Setting, call, free_node_port};
use crate::load::{Connection, Latency, histogram};

const NODES: usize = 3;
const PODS: [&str; 2] = ["left", "right"];
const CHANGES: usize = 200;
/// The pause between two changes, and between two polls of the same node.
const PAUSE: Duration = Duration::from_millis(20);
const ASK_AGAIN: Duration = Duration::from_millis(1);
/// The first time, pods are made and the guest is compiled.
const FOLLOWS_MAX: Duration = Duration::from_secs(60);

pub(crate) async fn measure(at: &Setting<'_>) -> anyhow::Result<Latency> {
    let cluster = Cluster::start_with(at, "updates", &["--nodes", &NODES.to_string()]).await?;
    cluster.push(at).await?;
    let pods: Api<Pod> = Api::default_namespaced(cluster.client.clone());
    for name in PODS {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": name, "labels": {"app": name}},
            "spec": {"containers": [{
                "name": "web",
                "image": IMAGE,
                "ports": [{"containerPort": 8080}],
                "env": [{"name": "POD_NAME", "value": name}],
            }]},
        }))?;
        let what = format!("creating the pod {name}");
        call(&what, pods.create(&PostParams::default(), &pod)).await?;
    }
    let port = free_node_port()?;
    let service: Service = serde_json::from_value(json!({
        "metadata": {"name": "hello"},
        "spec": {
            "type": "NodePort",
            "selector": {"app": PODS[0]},
            "ports": [{"port": 80, "targetPort": 8080, "nodePort": port}],
        },
    }))?;
    let services: Api<Service> = Api::default_namespaced(cluster.client.clone());
    let params = PostParams::default();
    let created = services.create(&params, &service);
    call("creating the Service hello", created).await?;

    let (mut nodes, begun) = (Vec::new(), Instant::now());
    while nodes.len() < NODES {
        if begun.elapsed() > FOLLOWS_MAX {
            bail!(
                "{} of {NODES} nodes are there after {FOLLOWS_MAX:?}",
                nodes.len()
            );
        }
        sleep(PAUSE).await;
        nodes = cluster.nodes().await?;
    }
    let ports = nodes.iter().map(|(_, ip)| SocketAddr::new(*ip, port));
    let ports: Vec<_> = ports.collect();
    let mut micros = histogram()?;
    for (count, name) in PODS.iter().cycle().take(CHANGES + 1).enumerate() {
        let begun = Instant::now();
        let patch = Patch::Merge(json!({"spec": {"selector": {"app": name}}}));
        let params = PatchParams::default();
        let changed = services.patch("hello", &params, &patch);
        call("changing the Service hello", changed).await?;
        try_join_all(ports.iter().map(|port| follows(*port, name))).await?;
        if count > 0 {
            micros.saturating_record(u64::try_from(begun.elapsed().as_micros())?);
        }
        sleep(PAUSE).await;
    }
    cluster.stop().await?;
    Ok(Latency::of(&micros, 0))
}

/// Polls this port until the pod responds.
async fn follows(port: SocketAddr, pod: &str) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut connection = None;
    loop {
        let answer = match &mut connection {
            Some(connection) => Connection::get(connection, &port.to_string(), "/").await,
            None => match Connection::open(port).await {
                Ok(new) => {
                    connection = Some(new);
                    continue;
                }
                Err(error) => Err(error),
            },
        };
        match answer {
            Ok(body) if String::from_utf8_lossy(&body).contains(pod) => return Ok(()),
            _ if begun.elapsed() < FOLLOWS_MAX => sleep(ASK_AGAIN).await,
            other => bail!("{port} does not lead to {pod} after {FOLLOWS_MAX:?}: {other:?}"),
        }
    }
}
