//! The load on one cluster: creates Deployments until enough pods run, and follows the pods with
//! one watch.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use http::header::ACCEPT;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{DeleteParams, PostParams};
use kube::client::Body;
use kube::{Api, Client};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::HOLLOW;
use super::seen::Progress;
use crate::costs::{cpu_seconds, rss_kib};

const NAMESPACE: &str = "bench-scale";
/// If no pod changes for this long, the run is stuck.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The time limit for the last pods, after the last Deployment was created.
const REST_MAX: Duration = Duration::from_secs(300);
const CALL_MAX: Duration = Duration::from_secs(60);
const WATCH_AGAIN: Duration = Duration::from_millis(100);
const PROGRESS_EVERY: Duration = Duration::from_secs(5);
/// The time limit for deleting a namespace: this base, plus an amount per pod.
const CLEAN_UP_MAX: Duration = Duration::from_secs(120);
const CLEAN_UP_OF_POD: Duration = Duration::from_millis(5);

/// The parameters of the load.
#[derive(Clone, Copy)]
pub struct Load {
    pub pods: u32,
    /// Pods of each Deployment.
    pub replicas: u32,
    /// The number of pods that are starting at a time.
    pub at_once: u32,
    /// No further pods are created after this time.
    pub limit: Duration,
}

/// The result of a run.
pub struct Outcome {
    pub progress: Progress,
    pub seconds: f64,
    pub costs: Option<Costs>,
}

/// The resource use of all servers together.
#[derive(Clone, Copy)]
pub struct Costs {
    /// CPU time for each pod.
    pub cpu_micros: f64,
    /// CPU time per pod for the second tenth of the pods, and for the ninth. In both, later pods
    /// are starting too.
    pub early_micros: f64,
    pub late_micros: f64,
    /// Memory growth per pod.
    pub kib: f64,
    /// Resident memory at the end.
    pub rss_kib: u64,
}

/// Puts the load on a cluster whose namespace for it is [new](make_room).
pub async fn run(client: &Client, pids: &[u32], load: Load) -> anyhow::Result<Outcome> {
    let rss_before = rss_kib(pids)?;
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), NAMESPACE);
    let mut watch = Watch::open(client).await?;
    let begun = Instant::now();
    let (mut progress, mut shown) = (Progress::default(), begun);
    let (mut asked, mut index) = (0, 0);
    // The servers' CPU time at each tenth of the pods becoming ready.
    let mut marks = vec![(0, cpu_seconds(pids)?)];
    let last_asked = loop {
        let in_time = begun.elapsed() < load.limit;
        while in_time && asked < load.pods && asked < progress.ready as u32 + load.at_once {
            let some = load.replicas.min(load.pods - asked);
            deploy(&deployments, index, some).await?;
            (asked, index) = (asked + some, index + 1);
        }
        let all = asked == load.pods || !in_time;
        let state = || {
            let (created, bound, ready) = (progress.created(), progress.bound, progress.ready);
            format!("{asked} pods asked for, {created} created, {bound} bound, {ready} ready")
        };
        if all && progress.ready as u32 >= asked {
            break asked;
        }
        if begun.elapsed() > load.limit + REST_MAX {
            let after = load.limit + REST_MAX;
            bail!("given up after {after:?}: {}", state());
        }
        if shown.elapsed() > PROGRESS_EVERY {
            shown = Instant::now();
            let seconds = begun.elapsed().as_secs();
            eprintln!("bench-scale: {seconds:>4} s: {}", state());
        }
        let news = timeout(SILENCE_MAX, watch.next()).await;
        let news =
            news.with_context(|| format!("nothing happened for {SILENCE_MAX:?}: {}", state()))?;
        let now = Instant::now();
        let mut in_place = false;
        for line in news?.iter().flatten() {
            in_place = progress.take(line, now)?;
            if !in_place {
                break;
            }
        }
        if !in_place {
            // The watch ended or fell too far behind. The next one starts with the current state of
            // all pods.
            sleep(WATCH_AGAIN).await;
            watch = Watch::open(client).await?;
        }
        if progress.ready as u32 >= marks.len() as u32 * load.pods.div_ceil(10) {
            marks.push((progress.ready, cpu_seconds(pids)?));
        }
    };
    let seconds = begun.elapsed().as_secs_f64();
    ensure!(last_asked > 0, "there was no time for a single pod");
    marks.push((progress.ready, cpu_seconds(pids)?));
    let costs = (!pids.is_empty()).then(|| costs(&marks, rss_before, rss_kib(pids)));
    Ok(Outcome {
        costs: costs.transpose()?,
        progress,
        seconds,
    })
}

fn costs(marks: &[(usize, f64)], before: u64, now: anyhow::Result<u64>) -> anyhow::Result<Costs> {
    let between = |from: &(usize, f64), to: &(usize, f64)| {
        (to.1 - from.1) * 1e6 / to.0.saturating_sub(from.0).max(1) as f64
    };
    let [first, .., last] = marks else {
        bail!("nothing was measured");
    };
    let cpu_micros = between(first, last);
    // Skip the first tenth, which includes work for later pods, and the last, which has none. The
    // end has its own mark.
    let steady = marks.get(1..marks.len() - 2).unwrap_or_default();
    let mut tenths = steady.windows(2).map(|two| between(&two[0], &two[1]));
    let early_micros = tenths.next().unwrap_or(cpu_micros);
    let rss_kib = now?;
    Ok(Costs {
        cpu_micros,
        early_micros,
        late_micros: tenths.next_back().unwrap_or(early_micros),
        kib: rss_kib.saturating_sub(before) as f64 / last.0.max(1) as f64,
        rss_kib,
    })
}

/// Creates the namespace for the load, after deleting one that an interrupted run left behind.
pub async fn make_room(client: &Client) -> anyhow::Result<()> {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    if namespaces.get_metadata_opt(NAMESPACE).await?.is_some() {
        eprintln!("bench-scale: there is a namespace {NAMESPACE} from before; it goes first");
        clean_up(client, 0).await?;
    }
    let namespace = serde_json::from_value(json!({"metadata": {"name": NAMESPACE}}))?;
    let created = namespaces.create(&PostParams::default(), &namespace).await;
    created.with_context(|| format!("cannot create the namespace {NAMESPACE}"))?;
    Ok(())
}

/// Deletes all that was made, and waits until it has gone.
pub async fn clean_up(client: &Client, pods: u32) -> anyhow::Result<()> {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let begun = Instant::now();
    let limit = CLEAN_UP_MAX + CLEAN_UP_OF_POD * pods;
    namespaces
        .delete(NAMESPACE, &DeleteParams::default())
        .await?;
    while namespaces.get_metadata_opt(NAMESPACE).await?.is_some() {
        ensure!(
            begun.elapsed() < limit,
            "the namespace {NAMESPACE} is still there after {limit:?}; it goes on being deleted"
        );
        sleep(Duration::from_millis(200)).await;
    }
    eprintln!(
        "bench-scale: the namespace {NAMESPACE} is gone after {:.1} s",
        begun.elapsed().as_secs_f64()
    );
    Ok(())
}

/// A watch of the pods, read line by line.
struct Watch {
    body: Body,
    /// The beginning of a line whose end has not come yet.
    rest: Vec<u8>,
}

impl Watch {
    /// Begins with all pods that are there.
    async fn open(client: &Client) -> anyhow::Result<Self> {
        let path = format!(
            "/api/v1/namespaces/{NAMESPACE}/pods?watch=true&resourceVersion=0&timeoutSeconds=7200"
        );
        let request = Request::get(path).header(ACCEPT, euston_client::LEAN);
        let answer = timeout(CALL_MAX, client.send(request.body(Body::empty())?));
        let answer = answer.await.context("no answer to the watch of pods")??;
        ensure!(
            answer.status() == StatusCode::OK,
            "the watch of pods was refused: {}",
            answer.status()
        );
        Ok(Self {
            body: answer.into_body(),
            rest: Vec::new(),
        })
    }

    /// The next complete lines; `None` at the end of the watch.
    async fn next(&mut self) -> anyhow::Result<Option<Vec<Vec<u8>>>> {
        let mut lines = Vec::new();
        while lines.is_empty() {
            let Some(frame) = self.body.frame().await else {
                return Ok(None);
            };
            let data = frame?.into_data().unwrap_or_default();
            for part in data.split_inclusive(|byte| *byte == b'\n') {
                self.rest.extend_from_slice(part);
                if self.rest.ends_with(b"\n") {
                    lines.push(std::mem::take(&mut self.rest));
                }
            }
        }
        Ok(Some(lines))
    }
}

async fn deploy(deployments: &Api<Deployment>, index: usize, replicas: u32) -> anyhow::Result<()> {
    let name = format!("app-{index}");
    let deployment = json!({
        "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": {
            "metadata": {"labels": {"app": name}},
            "spec": {
                "nodeSelector": {(HOLLOW): "true"},
                "tolerations": [{"key": HOLLOW, "operator": "Exists"}],
                "containers": [{"name": "main", "image": "app:v1",
                    "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}}}],
            },
        }},
    });
    let deployment = serde_json::from_value(deployment)?;
    let params = PostParams::default();
    let created = timeout(CALL_MAX, deployments.create(&params, &deployment)).await;
    let created = created.with_context(|| format!("no answer within {CALL_MAX:?}"));
    created?.with_context(|| format!("cannot create the Deployment {name}"))?;
    Ok(())
}
