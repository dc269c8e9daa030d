//! Streams the logs of a workload's pods.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use euston_client::{Informer, Selection};
use futures::{AsyncBufReadExt, AsyncReadExt};
use k8s_openapi::api::core::v1::Pod;
use kube::api::LogParams;
use kube::{Api, ResourceExt};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::common::output::{self, Format};
use crate::developer::deploy::commit::command_job::LINE_BYTES_MAX;

const STREAMS_MAX: usize = 32;
/// Earlier lines to show of a pod.
const TAIL_LINES: i64 = 1000;
const INTERVAL: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_secs(2);

/// A pod's name and its container's restart count.
type Run = (String, i32);

/// Follows the container `name` of the selected pods, also across restarts, until the future is dropped.
pub(crate) async fn follow(api: Api<Pod>, selector: String, name: String, format: Format) {
    let stop = CancellationToken::new();
    let pods = Informer::builder(api.clone())
        .select(Selection::labels(selector))
        .start(stop.clone());
    let _stop = stop.drop_guard();
    let mut streams = JoinSet::new();
    let mut followed = BTreeSet::new();
    let mut interrupted = BTreeMap::new();
    loop {
        let runs: BTreeSet<Run> = pods
            .list()
            .iter()
            .filter_map(|pod| run(pod, &name))
            .collect();
        while let Some(ended) = streams.try_join_next() {
            if let Ok(Some((run, since))) = ended {
                followed.remove(&run);
                interrupted.insert(run, since);
            }
        }
        followed.retain(|run| runs.contains(run));
        interrupted.retain(|run, _| runs.contains(run));
        for run in runs {
            if streams.len() >= STREAMS_MAX || !followed.insert(run.clone()) {
                continue;
            }
            let mut params = LogParams {
                container: Some(name.clone()),
                follow: true,
                timestamps: true,
                tail_lines: Some(TAIL_LINES),
                since_time: interrupted.remove(&run).flatten(),
                ..LogParams::default()
            };
            let api = api.clone();
            streams.spawn(async move {
                let error = stream(&api, &run.0, &mut params, format).await.err()?;
                eprintln!("warning: logs of {}: {}", run.0, output::sentence(&error));
                tokio::time::sleep(RETRY).await;
                Some((run, params.since_time))
            });
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn run(pod: &Pod, name: &str) -> Option<Run> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    let container = containers.iter().find(|container| container.name == name)?;
    let mut states = container.state.iter().chain(&container.last_state);
    let has_started = states.any(|state| state.running.is_some() || state.terminated.is_some());
    (has_started && pod.metadata.deletion_timestamp.is_none())
        .then(|| (pod.name_any(), container.restart_count))
}

/// Advances `params.since_time`, so that a retry continues near the last line.
async fn stream(
    api: &Api<Pod>,
    pod: &str,
    params: &mut LogParams,
    format: Format,
) -> anyhow::Result<()> {
    let request = params.clone();
    let mut reader = Box::pin(api.log_stream(pod, &request).await?);
    let mut line = Vec::new();
    while (&mut reader)
        .take(LINE_BYTES_MAX)
        .read_until(b'\n', &mut line)
        .await?
        > 0
    {
        let text = String::from_utf8_lossy(&line);
        // The rest of a long line has no timestamp.
        let dated = text
            .split_once(' ')
            .and_then(|(time, rest)| Some((time.parse().ok()?, rest)));
        params.since_time = dated.map(|(time, _)| time).or(params.since_time);
        let text = format!(
            "[{pod}] {}\n",
            dated.map_or(&*text, |(_, rest)| rest).trim_end()
        );
        match format {
            Format::Text => output::log(&text)?,
            Format::Json => eprint!("{text}"),
        }
        line.clear();
    }
    Ok(())
}
