//! The same guest behind a NodePort and in `wasmtime serve`, under the same load.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use euston_tests::process::Process;
use k8s_openapi::api::core::v1::Service;
use kube::Api;
use kube::api::PostParams;
use serde::Serialize;
use serde_json::json;
use tokio::process::Command;
use tokio::time::sleep;

use crate::cluster::{Cluster, Setting, call, free_node_port, free_port};
use crate::load::{self, Load};
use crate::scale::{POD_NAME, create, resize};

/// Numbers of connections to try.
const CONNECTIONS: [usize; 2] = [1, 64];
/// The requests: one line, and a megabyte downloaded, uploaded and echoed.
const PATHS: [&str; 4] = ["/", "/bytes?n=1000000", "/upload", "/echo"];
/// The timeout of the first response, which includes compiling the guest.
const ANSWER_MAX: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(50);
const CALM_MAX: Duration = Duration::from_secs(60);

/// One server under load.
#[derive(Serialize)]
pub(crate) struct Throughput {
    pub(crate) server: String,
    pub(crate) loads: Vec<Load>,
}

/// Measures each number of replicas in turn behind a NodePort Service. They may take `limit` to
/// become available.
pub(crate) async fn euston(
    at: &Setting<'_>,
    replicas: &[u32],
    seconds: Duration,
    limit: Duration,
) -> anyhow::Result<Vec<Throughput>> {
    let mut cluster = Cluster::start(at, "load").await?;
    let address = serve(at, &mut cluster).await?;
    let mut measured = Vec::new();
    for &replicas in replicas {
        resize(&mut cluster, replicas, limit).await?;
        // Keep the background work of a large scale-up out of the measurement.
        cluster.calm(CALM_MAX).await?;
        measured.push(Throughput {
            server: format!("euston, NodePort, replicas: {replicas}"),
            loads: under_load(address, seconds).await?,
        });
    }
    cluster.stop().await?;
    Ok(measured)
}

/// One replica of the guest behind a port of the node; returns when it answers.
pub(crate) async fn serve(at: &Setting<'_>, cluster: &mut Cluster) -> anyhow::Result<SocketAddr> {
    cluster.push(at).await?;
    create(cluster, 1).await?;
    let port = free_node_port()?;
    let service: Service = serde_json::from_value(json!({
        "metadata": {"name": "hello"},
        "spec": {
            "type": "NodePort",
            "selector": {"app": "hello"},
            "ports": [{"port": 80, "targetPort": 8080, "nodePort": port}],
        },
    }))?;
    let services: Api<Service> = Api::default_namespaced(cluster.client.clone());
    call(
        "creating the Service hello",
        services.create(&PostParams::default(), &service),
    )
    .await?;

    let address = SocketAddr::from(([127, 0, 0, 1], port));
    responds(address, "/", || cluster.still_runs()).await?;
    Ok(address)
}

pub(crate) async fn wasmtime(
    at: &Setting<'_>,
    wasmtime: &Path,
    seconds: Duration,
) -> anyhow::Result<Throughput> {
    let version = Command::new(wasmtime)
        .arg("--version")
        .kill_on_drop(true)
        .output();
    let version = tokio::time::timeout(Duration::from_secs(10), version)
        .await
        .context("`wasmtime --version` did not end")?
        .context("cannot start wasmtime")?;
    let (process, address) = start_wasmtime(at, wasmtime, at.guest, &[]).await?;
    let loads = under_load(address, seconds).await?;
    process.stop().await?;
    Ok(Throughput {
        server: String::from_utf8_lossy(&version.stdout).trim().to_owned(),
        loads,
    })
}

/// Starts `wasmtime serve`, and returns when it responds.
pub(crate) async fn start_wasmtime(
    at: &Setting<'_>,
    wasmtime: &Path,
    guest: &Path,
    flags: &[&str],
) -> anyhow::Result<(Process, SocketAddr)> {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let mut command = Command::new(wasmtime);
    command
        .env_clear()
        .env("HOME", at.scratch)
        // The guest asks for its environment, which is no part of the proxy world.
        .args(["serve", "-Scli", "--addr", &address.to_string()])
        .args(["--env", &format!("POD_NAME={POD_NAME}")])
        .args(flags)
        .arg(guest);
    let log = at.scratch.join(format!("wasmtime-{}.log", address.port()));
    let mut process = Process::start(command, "`wasmtime serve`", &log)?;
    responds(address, "/", || process.still_runs()).await?;
    Ok((process, address))
}

async fn under_load(address: SocketAddr, seconds: Duration) -> anyhow::Result<Vec<Load>> {
    let mut loads = Vec::new();
    for path in PATHS {
        for connections in CONNECTIONS {
            let load = load::run(address, path, connections, seconds, None);
            loads.push(Box::pin(load).await?);
        }
    }
    Ok(loads)
}

/// Waits for the first successful response.
pub(crate) async fn responds(
    address: SocketAddr,
    path: &str,
    mut still_runs: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        still_runs()?;
        match load::get_once(address, path).await {
            Ok(_) => return Ok(()),
            Err(e) if started.elapsed() > ANSWER_MAX => {
                return Err(e.context(format!(
                    "no response from http://{address}{path} within {ANSWER_MAX:?}"
                )));
            }
            _ => sleep(POLL).await,
        }
    }
}
