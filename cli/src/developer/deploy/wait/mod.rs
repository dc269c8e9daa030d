//! Waits for a rollout. Callers set the time limit.

pub(crate) mod crash;
pub(crate) mod listener;
pub(crate) mod progress;

use std::collections::HashMap;
use std::mem::discriminant;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use euston_api::labels::SERVICE_NAME;
use euston_api::release::annotate;
use indicatif::ProgressBar;
use serde_json::Value;

use self::progress::Progress;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::{items, text};
use crate::developer::deploy::plan::reset::RESTARTS;

/// How long a rollout may be blocked before it fails, and how long a Job is observed for early failure.
pub(crate) const GRACE: Duration = Duration::from_secs(3);
/// How long a running server may listen only on other ports than its own.
const LISTEN_PATIENCE: Duration = Duration::from_secs(12);
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(500);
const RECONNECTS_MAX: usize = 10;

pub(crate) struct Rollout<'a> {
    pub(crate) kind: &'a str,
    pub(crate) name: &'a str,
    /// The end of the image's name. Admission may add a registry to its start.
    pub(crate) image: &'a str,
    /// The pod template that was written, or null.
    pub(crate) template: &'a Value,
    pub(crate) has_service: bool,
    /// Whether [`LISTEN_PATIENCE`] applies.
    pub(crate) expects_port_soon: bool,
    /// The Deployment before this rollout could be rejected, or null.
    pub(crate) previous: &'a Value,
}

impl Rollout<'_> {
    /// Returns the workload.
    pub(crate) async fn wait(
        &self,
        target: &Target,
        spinner: &ProgressBar,
    ) -> anyhow::Result<Value> {
        let (started, Self { kind, name, .. }) = (Instant::now(), self);
        let (mut stage, mut since) = (None, started);
        let mut running_since = HashMap::new();
        loop {
            tokio::time::sleep(poll_interval(started)).await;
            let poll = || async {
                let workload = target.get(kind, name).await?;
                ensure!(!workload.is_null(), "{kind} {name} was deleted");
                Ok((self.observe(target, &workload).await?, workload))
            };
            let ((mut progress, pods), workload) = reconnecting(poll).await?;
            let unready = pods
                .iter()
                .find_map(|pod| Some((pod, listener::awaited_port(pod)?)));
            if let (Progress::Pending(_), Some((pod, port))) = (&progress, unready) {
                let since = running_since.entry(text(&pod["metadata"]["uid"]).to_owned());
                let is_overdue = since.or_insert_with(Instant::now).elapsed() >= LISTEN_PATIENCE;
                // A role may lack events.
                let events = target.events(pod).await.unwrap_or_default();
                progress = listener::diagnose(port, &events, is_overdue && self.expects_port_soon);
            }
            if stage != Some(discriminant(&progress)) {
                (stage, since) = (Some(discriminant(&progress)), Instant::now());
            }
            match (progress, since.elapsed() >= GRACE) {
                (Progress::Done, _) | (Progress::Running, true) => return Ok(workload),
                (Progress::Failed(why), _) | (Progress::Blocked(why), true) => {
                    let why = Box::pin(crash::with_output(target, &pods, why)).await;
                    bail!("{name} failed: {why}")
                }
                (Progress::Pending(state) | Progress::Blocked(state), _) => {
                    spinner.set_message(state);
                }
                (Progress::Running, false) => spinner.set_message("running"),
            }
        }
    }

    /// Also returns the pods of a Deployment's current template.
    async fn observe(
        &self,
        target: &Target,
        workload: &Value,
    ) -> anyhow::Result<(Progress, Vec<Value>)> {
        let name = self.name;
        if let Some(why) = progress::rejection(workload, self.previous) {
            bail!("the rollout of {name} failed. {why}");
        }
        let containers = items(&workload["spec"]["template"]["spec"]["containers"]);
        let is_ours = |container: &Value| text(&container["image"]).ends_with(self.image);
        ensure!(
            containers.iter().any(is_ours),
            "the image of {name} was changed by another client"
        );
        ensure!(
            self.template.is_null()
                || without_restarts(self.template)
                    == without_restarts(&workload["spec"]["template"]),
            "the release of {name} was replaced by another client"
        );
        let labels = workload["spec"]["selector"]["matchLabels"].as_object();
        let labels = labels.into_iter().flatten();
        let labels = labels.map(|(key, value)| format!("{key}={}", text(value)));
        let selector = Vec::from_iter(labels).join(",");
        let mut pods = target.list("Pod", &selector).await?;
        if self.kind == "Job" {
            return Ok((progress::of_job(workload, &pods), Vec::new()));
        }
        let sets = target.list("ReplicaSet", &selector).await?;
        let of_service = format!("{SERVICE_NAME}={name}");
        let slices = match self.has_service {
            true => Some(target.list("EndpointSlice", &of_service).await?),
            false => None,
        };
        let slices = slices.as_deref();
        let state = progress::of_deployment(workload, &sets, &pods, slices);
        let newest = progress::newest_set(workload, &sets);
        pods.retain(|pod| newest.is_some_and(|set| progress::is_active_in(pod, set)));
        Ok((state, pods))
    }
}

/// A wait is polled less often the longer it has taken.
pub(crate) fn poll_interval(started: Instant) -> Duration {
    (started.elapsed() / 40).clamp(POLL_MIN, POLL_MAX)
}

pub(crate) fn without_restarts(template: &Value) -> Value {
    let mut template = template.clone();
    for key in RESTARTS {
        annotate(&mut template, key, None);
    }
    template
}

/// Repeats a read whose connection failed. Behind a load balancer, another server responds when one is lost.
pub(crate) async fn reconnecting<T, F>(read: impl Fn() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    for _ in 0..RECONNECTS_MAX {
        match read().await {
            // `Target` keeps the client's error only if there was no response.
            Err(error) if error.is::<kube::Error>() => tokio::time::sleep(POLL_MAX).await,
            result => return result,
        }
    }
    read().await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use anyhow::anyhow;

    use super::*;

    #[tokio::test]
    async fn only_a_failed_connection_is_repeated() {
        let calls = AtomicUsize::new(0);
        let read = || async {
            match calls.fetch_add(1, Relaxed) {
                0 => Err(anyhow!(kube::Error::Service("reset".into())).context("cannot reach it")),
                1 => Err(anyhow!("forbidden")),
                _ => Ok(()),
            }
        };
        let error = reconnecting(read).await.unwrap_err();
        assert_eq!(error.to_string(), "forbidden");
    }
}
