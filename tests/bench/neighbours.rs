//! The effect of a spinning pod, and of other hostile pods, on a neighbour's requests.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use serde::Serialize;
use serde_json::json;

use crate::cluster::{Cluster, Setting, call, push};
use crate::hostile::{self, Beside};
use crate::load::{self, Load};
use crate::throughput;

/// Well below the capacity of a core, so that the results reflect the spinning pod rather than the
/// load.
const CONNECTIONS: usize = 4;
const PACE: Duration = Duration::from_millis(10);
/// Quiet and disturbed rounds alternate, so that other activity on the machine affects both.
const ROUNDS: usize = 3;
/// A module whose `_start` is an endless loop.
const SPINNER: &[u8] = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x03\x02\x01\0\x05\x03\x01\0\x01\
    \x07\x13\x02\x06memory\x02\0\x06_start\0\0\x0a\x09\x01\x07\0\x03\x40\x0c\0\x0b\x0b";

const SPINNING: &str = "spinner:bench";

#[derive(Serialize)]
pub(crate) struct Neighbours {
    pub(crate) quiet: Vec<Load>,
    pub(crate) disturbed: Vec<Load>,
    pub(crate) hostile: Vec<Beside>,
}

impl Neighbours {
    /// The median of the p99 of the rounds, in microseconds: quiet, disturbed.
    pub(crate) fn p99_micros(&self) -> (u64, u64) {
        let median = |loads: &[Load]| {
            let mut all: Vec<u64> = loads.iter().map(|load| load.p99_micros).collect();
            all.sort_unstable();
            all.get(all.len() / 2).copied().unwrap_or(0)
        };
        (median(&self.quiet), median(&self.disturbed))
    }
}

pub(crate) async fn measure(at: &Setting<'_>, seconds: Duration) -> anyhow::Result<Neighbours> {
    let mut cluster = Cluster::start(at, "neighbours").await?;
    let address = throughput::serve(at, &mut cluster).await?;
    let file = at.scratch.join("spinner.wasm");
    std::fs::write(&file, SPINNER).context("cannot write a guest")?;
    push(at, cluster.kubeconfig(), &file, SPINNING).await?;
    let mut found = Neighbours {
        quiet: Vec::new(),
        disturbed: Vec::new(),
        hostile: Vec::new(),
    };
    for _ in 0..ROUNDS {
        found.quiet.push(run(address, seconds).await?);
        set(&cluster, SPINNING, true).await?;
        found.disturbed.push(run(address, seconds).await?);
        set(&cluster, SPINNING, false).await?;
    }
    found.hostile = hostile::measure(at, &cluster, async || run(address, seconds).await).await?;
    cluster.stop().await?;
    Ok(found)
}

async fn run(address: SocketAddr, seconds: Duration) -> anyhow::Result<Load> {
    Box::pin(load::run(address, "/", CONNECTIONS, seconds, Some(PACE))).await
}

/// Starts a pod of this image and waits until it runs, or deletes it and waits until it is gone.
pub(crate) async fn set(cluster: &Cluster, image: &str, on: bool) -> anyhow::Result<()> {
    const NAME: &str = "neighbour";
    let pods: Api<Pod> = Api::default_namespaced(cluster.client.clone());
    if on {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": NAME},
            "spec": {"containers": [{"name": NAME, "image": image}]},
        }))?;
        call(
            "creating the neighbour",
            pods.create(&PostParams::default(), &pod),
        )
        .await?;
    } else {
        let now = DeleteParams::default().grace_period(0);
        call("deleting the neighbour", pods.delete(NAME, &now)).await?;
    }
    loop {
        let found = call("reading the neighbour", pods.get_opt(NAME)).await?;
        let phase = found
            .and_then(|pod| pod.status)
            .and_then(|status| status.phase);
        if phase.as_deref() == on.then_some("Running") {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
