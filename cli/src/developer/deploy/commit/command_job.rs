//! The Job that runs one command of an application. The cluster ends and deletes it if this process does not.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use euston_release::commands::COMMAND;
use serde_json::{Value, json};

use crate::common::output;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::{condition, text};
use crate::developer::deploy::wait::progress::{Progress, pod_problem};
use crate::developer::deploy::wait::{GRACE, poll_interval, reconnecting};

/// Values of the label [`COMMAND`].
pub(crate) const RUN: &str = "run";
pub(crate) const RELEASE: &str = euston_api::release::RELEASE_COMMAND_LABEL;
/// A longer line is split.
pub(crate) const LINE_BYTES_MAX: u64 = 64 << 10;
/// The time for reading the result of a finished Job.
const TTL_SECONDS: u32 = 30;
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

/// `template` is one of `euston_release::commands`.
pub(crate) fn manifest(name: &str, mut template: Value, deadline: Duration) -> Value {
    template["spec"]["restartPolicy"] = json!("Never");
    // The user sees the output anyway.
    template["spec"]["containers"][0]["terminationMessagePolicy"] = json!("File");
    // It never becomes ready, so that kubectl and disruption budgets do not take it for a server.
    template["spec"]["readinessGates"] = json!([{"conditionType": COMMAND}]);
    json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": name, "labels": template["metadata"]["labels"]},
        "spec": {
            "backoffLimit": 0,
            "activeDeadlineSeconds": deadline.as_secs(),
            "ttlSecondsAfterFinished": TTL_SECONDS,
            "template": template,
        },
    })
}

/// The end of a command.
pub(crate) struct Exit {
    pub(crate) code: u8,
    /// Empty if the code says everything.
    pub(crate) message: String,
}

impl Exit {
    fn of(pod: &Value) -> Option<Self> {
        let status = &pod["status"];
        let end = &status["containerStatuses"][0]["state"]["terminated"];
        let code = end["exitCode"]
            .as_u64()
            .and_then(|code| u8::try_from(code).ok());
        let (code, message) = match text(&status["phase"]) {
            // A command may exit with 0 after the stop signal, without having done its work.
            "Succeeded" if pod["metadata"]["deletionTimestamp"].is_string() => {
                (1, "its pod was deleted")
            }
            "Succeeded" => (0, ""),
            "Failed" => (
                code.unwrap_or(1).max(1),
                status["message"].as_str().unwrap_or(text(&end["message"])),
            ),
            _ => return None,
        };
        Some(Self {
            code,
            message: message.trim_end().to_owned(),
        })
    }
}

/// Why a pod that has not ended will report no result. That of a lost node stays until the node returns.
fn abandonment(pod: &Value) -> Option<String> {
    let disruption = condition(pod, "DisruptionTarget", "True")?;
    let node = text(&pod["spec"]["nodeName"]);
    (disruption["reason"] == "DeletionByTaintManager").then(|| {
        format!("its node {node} is lost or has a NoExecute taint, so its result is unknown; see `euston status`")
    })
}

pub(crate) struct CommandJob<'a> {
    target: &'a Target,
    object: Value,
}

impl<'a> CommandJob<'a> {
    /// `None` if its name is taken.
    pub(crate) async fn create(
        target: &'a Target,
        manifest: &Value,
    ) -> anyhow::Result<Option<Self>> {
        Ok(target
            .create(manifest)
            .await?
            .map(|object| Self { target, object }))
    }

    fn name(&self) -> &str {
        text(&self.object["metadata"]["name"])
    }

    /// Its pod, once that runs or has ended. The caller sets the time limit.
    pub(crate) async fn started(&self) -> anyhow::Result<Value> {
        self.until(|pod| {
            (pod["status"]["phase"] == "Running" || Exit::of(pod).is_some()).then(|| pod.clone())
        })
        .await
    }

    /// The caller sets the time limit.
    pub(crate) async fn ended(&self) -> anyhow::Result<Exit> {
        self.until(Exit::of).await
    }

    async fn until<T>(&self, found: fn(&Value) -> Option<T>) -> anyhow::Result<T> {
        let selector = format!(
            "batch.kubernetes.io/controller-uid={}",
            text(&self.object["metadata"]["uid"])
        );
        let (started, mut unblocked) = (Instant::now(), Instant::now());
        loop {
            let pod = reconnecting(|| self.target.list("Pod", &selector))
                .await?
                .pop();
            if let Some(result) = pod.as_ref().and_then(found) {
                return Ok(result);
            }
            if let Some(why) = pod.as_ref().and_then(abandonment) {
                bail!(why);
            }
            let problem = match pod.as_ref().map(pod_problem) {
                Some(Some(Progress::Blocked(why))) => Some(why),
                Some(_) => None,
                None => self.why_no_pod().await?,
            };
            match problem {
                Some(why) if unblocked.elapsed() >= GRACE => bail!(why),
                Some(_) => {}
                None => unblocked = Instant::now(),
            }
            tokio::time::sleep(poll_interval(started)).await;
        }
    }

    async fn why_no_pod(&self) -> anyhow::Result<Option<String>> {
        let job = reconnecting(|| self.target.get("Job", self.name())).await?;
        ensure!(
            job["metadata"]["uid"] == self.object["metadata"]["uid"]
                && ["Failed", "Complete"]
                    .iter()
                    .all(|end| condition(&job, end, "True").is_none()),
            "the pod of job/{} was deleted",
            self.name()
        );
        // A role may lack events.
        let events = self.target.events(&job).await.unwrap_or_default();
        let refusal = events
            .iter()
            .find(|event| event["reason"] == "FailedCreate");
        Ok(refusal.map(|event| text(&event["message"]).to_owned()))
    }

    /// Merges fields into its spec.
    pub(crate) async fn change(&self, spec: Value) -> anyhow::Result<()> {
        let patch = json!({"kind": "Job", "metadata": {"name": self.name()}, "spec": spec});
        self.target.merge(&patch, false).await.map(drop)
    }

    /// Stops the command within its grace period. A failure is only a warning.
    pub(crate) async fn delete(&self) {
        let deleted = tokio::time::timeout(
            DELETE_TIMEOUT,
            self.target.delete_in_foreground("Job", &self.object),
        )
        .await;
        if let Err(error) = deleted.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            eprintln!(
                "warning: job/{} stays until its deadline: {}",
                self.name(),
                output::sentence(&error)
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_eviction_from_a_lost_node_ends_the_wait() {
        let pod = |reason| {
            let conditions =
                json!([{"type": "DisruptionTarget", "status": "True", "reason": reason}]);
            json!({"spec": {"nodeName": "w1"}, "status": {"conditions": conditions}})
        };
        let why = abandonment(&pod("DeletionByTaintManager")).unwrap();
        assert!(why.starts_with("its node w1 is lost"), "{why}");
        // A drained node reports the command's end.
        assert_eq!(abandonment(&pod("EvictionByEvictionAPI")), None);
    }
}
