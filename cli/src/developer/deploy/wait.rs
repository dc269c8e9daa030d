//! Waits for a rollout. Callers set the time limit.

use std::mem::discriminant;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use euston_api::labels::SERVICE_NAME;
use euston_api::release::annotate;
use indicatif::ProgressBar;
use serde_json::Value;

use super::json::{items, text};
use super::progress::{self, Progress};
use super::reset::RESTARTS;
use super::target::Target;

/// How long a rollout may be blocked before it fails, and how long a Job is observed for early failure.
const GRACE: Duration = Duration::from_secs(3);
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(500);
const RECONNECTS_MAX: usize = 10;

pub(super) struct Rollout<'a> {
    pub(super) kind: &'a str,
    pub(super) name: &'a str,
    /// The end of the image's name. Admission may add a registry to its start.
    pub(super) image: &'a str,
    /// The pod template that was written, or null.
    pub(super) template: &'a Value,
    pub(super) has_service: bool,
    /// The Deployment before this rollout could be rejected, or null.
    pub(super) previous: &'a Value,
}

impl Rollout<'_> {
    /// Returns the workload.
    pub(super) async fn wait(
        &self,
        target: &Target,
        spinner: &ProgressBar,
    ) -> anyhow::Result<Value> {
        let (started, Self { kind, name, .. }) = (Instant::now(), self);
        let (mut stage, mut since) = (None, started);
        loop {
            tokio::time::sleep((started.elapsed() / 40).clamp(POLL_MIN, POLL_MAX)).await;
            let poll = || async {
                let workload = target.get(kind, name).await?;
                ensure!(!workload.is_null(), "{kind} {name} was deleted");
                Ok((self.observe(target, &workload).await?, workload))
            };
            let (progress, workload) = reconnecting(poll).await?;
            if stage != Some(discriminant(&progress)) {
                (stage, since) = (Some(discriminant(&progress)), Instant::now());
            }
            match (progress, since.elapsed() >= GRACE) {
                (Progress::Done, _) | (Progress::Running, true) => return Ok(workload),
                (Progress::Failed(why), _) | (Progress::Blocked(why), true) => {
                    bail!("{name} failed: {why}")
                }
                (Progress::Pending(state) | Progress::Blocked(state), _) => {
                    spinner.set_message(state);
                }
                (Progress::Running, false) => spinner.set_message("running"),
            }
        }
    }

    async fn observe(&self, target: &Target, workload: &Value) -> anyhow::Result<Progress> {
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
        let pods = target.list("Pod", &selector).await?;
        if self.kind == "Job" {
            return Ok(progress::of_job(workload, &pods));
        }
        let sets = target.list("ReplicaSet", &selector).await?;
        let of_service = format!("{SERVICE_NAME}={name}");
        let slices = match self.has_service {
            true => Some(target.list("EndpointSlice", &of_service).await?),
            false => None,
        };
        let slices = slices.as_deref();
        Ok(progress::of_deployment(workload, &sets, &pods, slices))
    }
}

fn without_restarts(template: &Value) -> Value {
    let mut template = template.clone();
    for key in RESTARTS {
        annotate(&mut template, key, None);
    }
    template
}

/// Repeats a read whose connection failed. Behind a load balancer, another server responds when one is lost.
async fn reconnecting<T, F>(read: impl Fn() -> F) -> anyhow::Result<T>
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
