//! Many small pods of many images on one node, which runs in its own process. Measures the memory
//! per pod beyond shared code, the time from binding to Ready, and the recovery time after the
//! node's process is killed.

use std::collections::HashMap;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures::{Stream, TryStreamExt};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{
    DeleteParams, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams,
};
use kube::{Api, Client};
use serde::Serialize;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::apart::{Apart, NODE};
use crate::cluster::{self, Setting, call};
use crate::load::{Latency, histogram};
use crate::scale::is_ready;

/// The pause between the last pod becoming Ready and the memory reading.
const SETTLE: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);
/// Pods that are replaced one at a time, and how long each may take.
const SINGLES: u32 = 100;
const SINGLE_MAX: Duration = Duration::from_secs(60);
/// The kubelet's own measure of a pod's start, in `/metrics`.
const STARTS: &str = "kubelet_pod_start_duration_seconds_bucket{le=\"";
const RUNNING: &str = "kubelet_running_pods ";
const COMEBACK_MAX: Duration = Duration::from_secs(300);

#[derive(Serialize)]
pub(crate) struct Density {
    pub(crate) images: u32,
    /// Pods that were asked for, and those that became available.
    pub(crate) pods: u32,
    pub(crate) available: u32,
    /// The time to scale from one pod per image to all pods.
    pub(crate) seconds: f64,
    /// The agent's memory with one pod per image.
    pub(crate) agent_bytes: u64,
    /// The agent's memory for each further pod.
    pub(crate) agent_bytes_per_pod: f64,
    /// The server's memory for each further pod: its store, caches, controllers and scheduler.
    pub(crate) server_bytes_per_pod: f64,
    /// The node's histogram of pod start times, as (upper bound in seconds, pods).
    pub(crate) starts: Vec<(String, u64)>,
    /// The same for pods that were replaced one at a time afterwards, on an otherwise idle node.
    pub(crate) single_starts: Vec<(String, u64)>,
    /// For those pods, the time from binding to Ready, as seen by a watch.
    pub(crate) single_ready: Latency,
    pub(crate) comeback: Comeback,
}

/// The recovery after the agent was killed with all pods running, and restarted.
#[derive(Serialize)]
pub(crate) struct Comeback {
    pub(crate) pods: u32,
    /// The pods that the API reports as Ready again, with one more restart.
    pub(crate) back: u32,
    /// The time from the agent's start until all pods run; `None` if some did not return in time.
    pub(crate) running_seconds: Option<f64>,
    /// The time until the API reported the last pod.
    pub(crate) told_seconds: f64,
}

pub(crate) async fn measure(
    at: &Setting<'_>,
    pods: u32,
    images: u32,
    limit: Duration,
) -> anyhow::Result<Density> {
    let images = images.min(pods);
    let mut apart = Apart::start(at, "density").await?;
    let deployments: Api<Deployment> = Api::default_namespaced(apart.client.clone());
    for image in 0..images {
        let file = at.scratch.join(format!("app-{image}.wasm"));
        std::fs::write(&file, variant(at, image)?).context("cannot write a guest")?;
        let name = format!("app-{image}:bench");
        cluster::push(at, &apart.kubeconfig, &file, &name).await?;
        let deployment = deployment(image)?;
        call(
            &format!("creating the Deployment app-{image}"),
            deployments.create(&PostParams::default(), &deployment),
        )
        .await?;
    }
    let started = Instant::now();
    let first = available(&mut apart, &deployments, images, started + limit).await?;
    if first < images {
        bail!("only {first} of {images} images ran after {limit:?}");
    }
    sleep(SETTLE).await;
    let before = apart.resident_bytes()?;

    let started = Instant::now();
    for image in 0..images {
        // The remainder goes to the first ones.
        let replicas = pods / images + u32::from(image < pods % images);
        let patch = Patch::Merge(json!({"spec": {"replicas": replicas}}));
        let name = format!("app-{image}");
        call(
            &format!("scaling the Deployment {name}"),
            deployments.patch_scale(&name, &PatchParams::default(), &patch),
        )
        .await?;
    }
    let available = available(&mut apart, &deployments, pods, started + limit).await?;
    let seconds = started.elapsed().as_secs_f64();
    sleep(SETTLE).await;
    let after = apart.resident_bytes()?;
    let starts = starts(&apart.client).await?;
    let (single_starts, single_ready) = Box::pin(singles(&mut apart, images, &starts)).await?;
    let comeback = Box::pin(comeback(at, &mut apart)).await?;
    apart.agent.stop().await?;
    apart.server.stop().await?;

    #[allow(clippy::cast_precision_loss)] // bytes of memory
    let per_pod = |before: u64, after: u64| {
        (after as f64 - before as f64) / f64::from(available.saturating_sub(images).max(1))
    };
    Ok(Density {
        images,
        pods,
        available,
        seconds,
        agent_bytes: before.0,
        agent_bytes_per_pod: per_pod(before.0, after.0),
        server_bytes_per_pod: per_pod(before.1, after.1),
        starts,
        single_starts,
        single_ready,
        comeback,
    })
}

/// The guest with an added custom section, which makes it a distinct image.
fn variant(at: &Setting<'_>, number: u32) -> anyhow::Result<Vec<u8>> {
    let mut wasm = std::fs::read(at.guest).context("cannot read the guest")?;
    // Custom section, 8 bytes: a name of 3, and the number.
    wasm.extend_from_slice(&[0, 8, 3, b'n', b'o', b'.']);
    wasm.extend_from_slice(&number.to_le_bytes());
    Ok(wasm)
}

fn deployment(image: u32) -> anyhow::Result<Deployment> {
    let name = format!("app-{image}");
    Ok(serde_json::from_value(json!({
        "metadata": {"name": name},
        "spec": {
            "replicas": 1,
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [{
                    "name": "web",
                    "image": format!("{name}:bench"),
                    "ports": [{"containerPort": 8080}],
                }]},
            },
        },
    }))?)
}

/// Waits until `wanted` replicas are available, or until the deadline.
async fn available(
    apart: &mut Apart,
    deployments: &Api<Deployment>,
    wanted: u32,
    until: Instant,
) -> anyhow::Result<u32> {
    loop {
        apart.server.still_runs()?;
        apart.agent.still_runs()?;
        let params = ListParams::default();
        let list = call("listing the Deployments", deployments.list(&params)).await?;
        let replicas = list
            .items
            .iter()
            .filter_map(|d| d.status.as_ref()?.available_replicas);
        let available = u32::try_from(replicas.sum::<i32>()).unwrap_or(0);
        if available >= wanted || Instant::now() >= until {
            return Ok(available);
        }
        sleep(POLL).await;
    }
}

/// The node's metrics, read as a monitoring system would.
async fn metrics(client: &Client) -> anyhow::Result<String> {
    let request = http::Request::get(format!("/api/v1/nodes/{NODE}/proxy/metrics")).body(vec![])?;
    call("reading the node's metrics", client.request_text(request)).await
}

async fn starts(client: &Client) -> anyhow::Result<Vec<(String, u64)>> {
    let text = metrics(client).await?;
    let buckets = text.lines().filter_map(|line| {
        let (bound, count) = line.strip_prefix(STARTS)?.split_once("\"} ")?;
        Some((bound.to_owned(), count.parse().ok()?))
    });
    Ok(buckets.collect())
}

/// Deletes pods one at a time, and waits until each replacement is Ready. Returns the node's
/// histogram of their starts (minus `before`), and their times from binding to Ready.
async fn singles(
    apart: &mut Apart,
    images: u32,
    before: &[(String, u64)],
) -> anyhow::Result<(Vec<(String, u64)>, Latency)> {
    let pods: Api<Pod> = Api::default_namespaced(apart.client.clone());
    let mut micros = histogram()?;
    for single in 0..SINGLES {
        apart.agent.still_runs()?;
        let app = format!("app=app-{}", single % images);
        let params = ListParams::default().labels(&app).limit(1);
        let list = call("listing pods", pods.list(&params)).await?;
        let name = list.items.first().and_then(|pod| pod.metadata.name.clone());
        let name = name.with_context(|| format!("there is no pod with the label {app}"))?;
        let since = list.metadata.resource_version.unwrap_or_default();
        let params = WatchParams::default().labels(&app);
        let events = call("watching pods", pods.watch(&params, &since)).await?;
        call(
            &format!("deleting the pod {name}"),
            pods.delete(&name, &DeleteParams::default()),
        )
        .await?;
        let took = timeout(SINGLE_MAX, bound_to_ready(events)).await;
        let took = took.with_context(|| {
            format!("nothing took the place of the pod {name} within {SINGLE_MAX:?}")
        })??;
        micros.saturating_record(u64::try_from(took.as_micros())?);
    }
    let now = starts(&apart.client).await?;
    let counted = now.into_iter().zip(before);
    let counted = counted.map(|((bound, now), (_, before))| (bound, now - before));
    Ok((counted.collect(), Latency::of(&micros, 0)))
}

/// How long after its binding the first new pod is Ready.
async fn bound_to_ready(
    events: impl Stream<Item = kube::Result<WatchEvent<Pod>>>,
) -> anyhow::Result<Duration> {
    let mut events = pin!(events);
    let mut new = None;
    let mut bound = None;
    while let Some(event) = events.try_next().await? {
        let pod = match event {
            WatchEvent::Added(pod) => {
                new = new.or_else(|| pod.metadata.uid.clone());
                pod
            }
            WatchEvent::Modified(pod) => pod,
            WatchEvent::Error(error) => bail!("the watch of pods broke off: {}", error.message),
            _ => continue,
        };
        if new.is_none() || pod.metadata.uid != new {
            continue;
        }
        if pod.spec.as_ref().is_some_and(|s| s.node_name.is_some()) {
            let since = *bound.get_or_insert_with(Instant::now);
            if is_ready(&pod) {
                return Ok(since.elapsed());
            }
        }
    }
    bail!("the watch of pods ended")
}

/// Kills the agent, starts it again, and waits until every pod is back.
async fn comeback(at: &Setting<'_>, apart: &mut Apart) -> anyhow::Result<Comeback> {
    let pods: Api<Pod> = Api::default_namespaced(apart.client.clone());
    let list = call("listing the pods", pods.list(&ListParams::default())).await?;
    let since = list.metadata.resource_version.unwrap_or_default();
    let mut left: HashMap<String, i32> = list.items.into_iter().filter_map(restarts).collect();
    let all = left.len();
    apart.agent.kill().await?;
    let begun = Instant::now();
    apart.restart_agent(at)?;
    // A watch, because repeated lists would slow the server's processing of the status updates.
    let params = WatchParams::default();
    let events = call("watching pods", pods.watch(&params, &since)).await?;
    let mut events = pin!(events);
    let told = async {
        while !left.is_empty() {
            match events.try_next().await? {
                Some(WatchEvent::Modified(pod)) => {
                    if let Some((uid, now)) = restarts(pod)
                        && left.get(&uid).is_some_and(|before| now > *before)
                    {
                        left.remove(&uid);
                    }
                }
                Some(WatchEvent::Error(error)) => {
                    bail!("the watch of pods broke off: {}", error.message)
                }
                Some(_) => {}
                None => break,
            }
        }
        anyhow::Ok(begun.elapsed().as_secs_f64())
    };
    let running = async {
        loop {
            // Errors are expected until it listens.
            let text = metrics(&apart.client).await.unwrap_or_default();
            let mut running = text.lines().filter_map(|line| line.strip_prefix(RUNNING));
            if running.next().and_then(|n| n.parse().ok()) >= Some(all) {
                return anyhow::Ok(begun.elapsed().as_secs_f64());
            }
            sleep(POLL).await;
        }
    };
    let both = timeout(COMEBACK_MAX, async { tokio::try_join!(running, told) }).await;
    let times = both.ok().transpose()?;
    apart.server.still_runs()?;
    apart.agent.still_runs()?;
    Ok(Comeback {
        pods: u32::try_from(all)?,
        back: u32::try_from(all - left.len())?,
        running_seconds: times.map(|(running, _)| running),
        told_seconds: begun.elapsed().as_secs_f64(),
    })
}

/// The UID and restart count of a Ready pod.
fn restarts(pod: Pod) -> Option<(String, i32)> {
    if !is_ready(&pod) {
        return None;
    }
    let containers = pod.status?.container_statuses?;
    Some((pod.metadata.uid?, containers.first()?.restart_count))
}
