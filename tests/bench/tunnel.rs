//! Compares requests through the tunnel between two agents with direct
//! ones. The same pod serves both, through the node ports of its own node and of the other.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::ListParams;
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::{Cluster, Setting, call};
use crate::load::{self, Load};
use crate::throughput;

/// The size of one long response.
const BYTES: u64 = 256 << 20;
const DOWNLOAD_MAX: Duration = Duration::from_secs(120);
/// Connections for the short requests.
const CONNECTIONS: usize = 64;

#[derive(Serialize)]
pub(crate) struct Tunnel {
    pub(crate) direct: Way,
    pub(crate) between: Way,
}

#[derive(Serialize)]
pub(crate) struct Way {
    pub(crate) mebibytes_per_second: f64,
    pub(crate) load: Load,
}

pub(crate) async fn measure(at: &Setting<'_>, seconds: Duration) -> anyhow::Result<Tunnel> {
    let mut cluster = Cluster::start_with(at, "tunnel", &["--nodes", "2"]).await?;
    let port = throughput::serve(at, &mut cluster).await?.port();
    let pods: Api<Pod> = Api::default_namespaced(cluster.client.clone());
    let pods = call("listing the pods", pods.list(&ListParams::default())).await?;
    let home = pods
        .items
        .iter()
        .find_map(|pod| pod.spec.as_ref()?.node_name.clone());
    let home = home.context("the pod has no node")?;
    let nodes = cluster.nodes().await?;
    let address = |is_home: bool| {
        let mut nodes = nodes.iter();
        let node = nodes.find(|(name, _)| (*name == home) == is_home);
        let (_, address) = node.with_context(|| format!("a node of two has no address: {home}"))?;
        anyhow::Ok(SocketAddr::new(*address, port))
    };
    let direct = way(address(true)?, seconds).await?;
    let between = way(address(false)?, seconds).await?;
    cluster.stop().await?;
    Ok(Tunnel { direct, between })
}

async fn way(address: SocketAddr, seconds: Duration) -> anyhow::Result<Way> {
    let load = Box::pin(load::run(address, "/", CONNECTIONS, seconds, None)).await?;
    let begun = Instant::now();
    let bytes = timeout(DOWNLOAD_MAX, download(address));
    let bytes = bytes
        .await
        .with_context(|| format!("no {BYTES} bytes within {DOWNLOAD_MAX:?}"))??;
    if bytes < BYTES {
        bail!("an answer of {BYTES} bytes ended after {bytes}");
    }
    #[allow(clippy::cast_precision_loss)] // far below 2^52
    let mebibytes = bytes as f64 / f64::from(1 << 20);
    Ok(Way {
        mebibytes_per_second: mebibytes / begun.elapsed().as_secs_f64(),
        load,
    })
}

/// The bytes received for one request, including the response head.
async fn download(address: SocketAddr) -> anyhow::Result<u64> {
    let mut stream = TcpStream::connect(address).await?;
    let ask = format!("GET /bytes?n={BYTES} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
    stream.write_all(ask.as_bytes()).await?;
    let mut buffer = vec![0; 1 << 18];
    let mut bytes = 0;
    loop {
        match stream.read(&mut buffer).await? {
            0 => return Ok(bytes),
            count => bytes += u64::try_from(count)?,
        }
    }
}
