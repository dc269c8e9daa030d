//! Guests of several SDKs, with new and reused instances, in Euston and in `wasmtime serve`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use clap::ValueEnum;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::Api;
use kube::api::PostParams;
use serde::Serialize;
use serde_json::json;
use tokio::time::sleep;

use crate::cluster::{self, Cluster, Setting, call, free_node_port};
use crate::load::{self, Load, WARM_UP};
use crate::machine::cpu_ticks;
use crate::throughput::{responds, start_wasmtime};

const CONNECTIONS: [usize; 2] = [1, 32];
const TICK_MICROS: f64 = 10_000.0;

#[derive(Clone, Copy, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Guest {
    RustP2,
    RustP3,
    Spin,
    /// Listens for `fetch` events
    Javascript,
    /// Exports the handler
    JavascriptHandler,
    Python,
}

impl Guest {
    /// The numbers of requests per instance to measure.
    fn reuse(self) -> &'static [u32] {
        match self {
            // Its engine fails on a second `fetch` event, in any host.
            Self::Javascript => &[1],
            _ => &[1, 128],
        }
    }

    fn file(self) -> &'static str {
        match self {
            Self::RustP2 => "hello",
            Self::RustP3 => "hello-p3",
            Self::Spin => "spin-hello",
            Self::Javascript => "greet-javascript",
            Self::JavascriptHandler => "greet-javascript_handler",
            Self::Python => "greet-python_http",
        }
    }
}

#[derive(Serialize)]
pub(crate) struct Row {
    guest: Guest,
    instance_requests: u32,
    connections: usize,
    /// Through the node port of the pod's node, and of another node.
    local: Sample,
    remote: Sample,
    /// Without a timeout, and with one. Only then does it interrupt guests, as Euston always does.
    wasmtime: Option<[Sample; 2]>,
}

#[derive(Serialize)]
struct Sample {
    #[serde(flatten)]
    load: Load,
    /// The CPU time of the server's process, or of both nodes.
    cpu_micros_per_request: f64,
}

pub(crate) async fn measure(
    at: &Setting<'_>,
    guests: &[Guest],
    wasmtime: Option<&Path>,
    seconds: Duration,
) -> anyhow::Result<Vec<Row>> {
    let mut cluster = Cluster::start_with(at, "guests", &["--nodes", "2"]).await?;
    let mut rows = Vec::new();
    for &guest in guests {
        crate::progress(&format!("requests to {guest:?}"));
        let file = at.example(guest.file())?;
        let image = format!("{}:bench", guest.file());
        cluster::push(at, cluster.kubeconfig(), &file, &image).await?;
        for &instance_requests in guest.reuse() {
            let [local, remote] = serve(&mut cluster, &image, instance_requests).await?;
            let mut peers = Vec::new();
            for timeout in [None, Some("-Wtimeout=300s")] {
                let Some(wasmtime) = wasmtime else { break };
                let reuse = format!("--max-instance-reuse-count={instance_requests}");
                let flags = Vec::from_iter([&*reuse].into_iter().chain(timeout));
                peers.push(start_wasmtime(at, wasmtime, &file, &flags).await?);
            }
            for connections in CONNECTIONS {
                let sample = |pid, address| Box::pin(sample(pid, address, connections, seconds));
                let local = sample(cluster.pid()?, local).await?;
                let mut of_peers = Vec::new();
                for (process, address) in &peers {
                    of_peers.push(sample(process.id()?, *address).await?);
                }
                let remote = sample(cluster.pid()?, remote).await?;
                rows.push(Row {
                    guest,
                    instance_requests,
                    connections,
                    local,
                    remote,
                    wasmtime: of_peers.try_into().ok(),
                });
            }
            for (process, _) in peers {
                process.stop().await?;
            }
        }
    }
    cluster.stop().await?;
    Ok(rows)
}

/// Starts a pod on the first node. Returns its node port there and on the second.
async fn serve(
    cluster: &mut Cluster,
    image: &str,
    instance_requests: u32,
) -> anyhow::Result<[SocketAddr; 2]> {
    let port = free_node_port()?;
    let name = format!("guest-{port}");
    let labels = json!({"app": name});
    let annotations = json!({"euston.dev/sandbox-requests": instance_requests.to_string()});
    let container =
        json!({"name": "main", "image": image, "resources": {"limits": {"memory": "1Gi"}}});
    let pod: Pod = serde_json::from_value(json!({
        "metadata": {"name": name, "labels": labels, "annotations": annotations},
        // `wasmtime serve` gives a guest neither.
        "spec": {"nodeName": "node-1", "containers": [container], "enableServiceLinks": false, "automountServiceAccountToken": false},
    }))?;
    let spec =
        json!({"type": "NodePort", "selector": labels, "ports": [{"port": 80, "nodePort": port}]});
    let service: Service =
        serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec}))?;
    let (client, params) = (&cluster.client, &PostParams::default());
    call(
        "creating a pod",
        Api::default_namespaced(client.clone()).create(params, &pod),
    )
    .await?;
    call(
        "creating a Service",
        Api::default_namespaced(client.clone()).create(params, &service),
    )
    .await?;
    let addresses = [1, 2].map(|node| SocketAddr::from(([127, 0, 0, node], port)));
    for address in addresses {
        responds(address, || cluster.still_runs()).await?;
    }
    Ok(addresses)
}

async fn sample(
    pid: u32,
    address: SocketAddr,
    connections: usize,
    seconds: Duration,
) -> anyhow::Result<Sample> {
    let cpu = async {
        sleep(WARM_UP).await;
        let before = cpu_ticks(pid)?;
        sleep(seconds).await;
        u32::try_from(cpu_ticks(pid)? - before).context("too much CPU time")
    };
    let (load, ticks) =
        futures::try_join!(load::run(address, "/", connections, seconds, None), cpu)?;
    let cpu_micros_per_request =
        f64::from(ticks) * TICK_MICROS / (load.requests_per_second * seconds.as_secs_f64());
    Ok(Sample {
        load,
        cpu_micros_per_request,
    })
}

/// A Markdown table.
pub(crate) fn table(rows: &[Row]) -> Vec<String> {
    let head = [
        "Each cell has requests/s, p99 in ms and CPU time per request in µs.",
        "| Guest | Reuse | Connections | Euston | `wasmtime serve` | Ratio | With a timeout | Ratio | Through another node | Of local |",
        "| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |",
    ];
    let line = |row: &Row| {
        let ratio =
            |a: &Sample, b: &Sample| a.load.requests_per_second / b.load.requests_per_second;
        let peers = match &row.wasmtime {
            Some(peers) => peers
                .each_ref()
                .map(|peer| format!("{peer} | {:.2}", ratio(&row.local, peer)))
                .join(" | "),
            None => "| | |".to_owned(),
        };
        let Row {
            guest,
            instance_requests,
            connections,
            local,
            remote,
            ..
        } = row;
        format!(
            "| {guest:?} | {instance_requests} | {connections} | {local} | {peers} | {remote} | {:.2} |",
            ratio(remote, local)
        )
    };
    head.map(str::to_owned)
        .into_iter()
        .chain(rows.iter().map(line))
        .collect()
}

impl std::fmt::Display for Sample {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let p99 = Duration::from_micros(self.load.p99_micros).as_secs_f64() * 1e3;
        write!(
            f,
            "{:.0}, {p99:.1}, {:.0}",
            self.load.requests_per_second, self.cpu_micros_per_request
        )?;
        match self.load.failures {
            0 => Ok(()),
            failures => write!(f, " ({failures} failed)"),
        }
    }
}
