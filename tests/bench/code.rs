//! How soon a JavaScript pod is Ready on a node that has never seen its image, and what compiling it does to writes.

use std::time::{Duration, Instant};

use anyhow::Context;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod};
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use kube::runtime::wait::await_condition;
use serde::Serialize;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::apart::{Apart, NODE};
use crate::cluster::{self, Setting, call};
use crate::load::{Latency, histogram};

const IMAGE: &str = "javascript:bench";
const NEW_NODES: usize = 5;
const READY_MAX: Duration = Duration::from_secs(300);
/// Between two writes, and how long they are measured on the idle server.
const WRITE_PAUSE: Duration = Duration::from_millis(10);
const IDLE: Duration = Duration::from_secs(5);

#[derive(Serialize)]
pub(crate) struct Code {
    /// From a pod's creation until it is Ready, including the compilation.
    pub(crate) first_seconds: f64,
    /// The same on each further node.
    pub(crate) new_node_seconds: Vec<f64>,
    pub(crate) idle_writes: Latency,
    pub(crate) compiling_writes: Latency,
}

pub(crate) async fn measure(at: &Setting<'_>) -> anyhow::Result<Code> {
    let apart = Apart::start(at, "code").await?;
    cluster::push(
        at,
        &apart.kubeconfig,
        &at.example("greet-javascript")?,
        IMAGE,
    )
    .await?;
    let ((), idle_writes) = writing_during(&apart, sleep(IDLE)).await?;
    let (first, compiling_writes) =
        writing_during(&apart, Box::pin(start_pod(&apart, NODE))).await?;
    let mut new_node_seconds = Vec::new();
    for number in 0..NEW_NODES {
        let name = format!("new-{number}");
        let agent = apart.add_agent(at, &name)?;
        let is_ready = |node: Option<&Node>| node.is_some_and(cluster::is_ready);
        let ready = await_condition(Api::all(apart.client.clone()), &name, is_ready);
        timeout(READY_MAX, ready)
            .await
            .context("a node is not Ready")??;
        new_node_seconds.push(start_pod(&apart, &name).await?);
        agent.stop().await?;
    }
    apart.agent.stop().await?;
    apart.server.stop().await?;
    Ok(Code {
        first_seconds: first?,
        new_node_seconds,
        idle_writes,
        compiling_writes,
    })
}

async fn start_pod(apart: &Apart, node: &str) -> anyhow::Result<f64> {
    let spec = json!({"nodeName": node, "containers": [{"name": "main", "image": IMAGE}]});
    let pod = serde_json::from_value(json!({"metadata": {"name": node}, "spec": spec}))?;
    let pods: Api<Pod> = Api::default_namespaced(apart.client.clone());
    let begun = Instant::now();
    call("creating a pod", pods.create(&PostParams::default(), &pod)).await?;
    let ready = await_condition(pods, node, |pod: Option<&Pod>| {
        pod.is_some_and(crate::scale::is_ready)
    });
    timeout(READY_MAX, ready)
        .await
        .context("a pod is not Ready")??;
    Ok(begun.elapsed().as_secs_f64())
}

/// Writes a ConfigMap again and again until `work` completes.
async fn writing_during<T>(
    apart: &Apart,
    work: impl Future<Output = T>,
) -> anyhow::Result<(T, Latency)> {
    let maps: Api<ConfigMap> = Api::default_namespaced(apart.client.clone());
    let (mut work, mut micros) = (Box::pin(work), histogram()?);
    let options = PatchParams::apply("bench");
    loop {
        if let Ok(done) = timeout(WRITE_PAUSE, &mut work).await {
            return Ok((done, Latency::of(&micros, 0)));
        }
        let data = json!({"writes": micros.len().to_string()});
        let map = Patch::Apply(
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "probe"}, "data": data}),
        );
        let sent = Instant::now();
        call("writing a ConfigMap", maps.patch("probe", &options, &map)).await?;
        micros.saturating_record(u64::try_from(sent.elapsed().as_micros())?);
    }
}
