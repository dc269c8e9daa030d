//! The `[[workers]]` of `euston.toml`. The pod template lists them, and a controller writes their Deployments after its rollout.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use euston_api::selector::LabelSelector;
use euston_builder::project::{NAME_LABEL, selector};
use euston_release::commands::{COMMAND, DERIVED_FROM, Worker};
use indicatif::ProgressBar;
use serde_json::Value;

use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::{items, text};
use crate::developer::deploy::plan::Plan;
use crate::developer::deploy::wait::progress::newest_set;
use crate::developer::deploy::wait::{Rollout, poll_interval, reconnecting};

/// How long the controller may take, which includes a change of the leader.
const CONTROLLER_WAIT: Duration = Duration::from_secs(30);

/// Whether a Deployment is one of the application's workers.
pub(crate) fn belongs_to(deployment: &Value, application: &str) -> bool {
    let metadata = &deployment["metadata"];
    metadata["annotations"][DERIVED_FROM].is_string()
        && items(&metadata["ownerReferences"])
            .iter()
            .any(|owner| owner["name"] == application)
}

/// Has the server validate each Deployment. `release` is the application's pod template.
///
/// # Errors
/// Also if a name is taken, or a worker would escape one of the application's NetworkPolicies.
pub(crate) async fn validate(target: &Target, plan: &Plan, release: &Value) -> anyhow::Result<()> {
    if plan.workers.is_empty() {
        return Ok(());
    }
    let (application, policies) = (&plan.name, target.list("NetworkPolicy", "").await?);
    for worker in &plan.workers {
        let (name, wanted) = (
            worker.deployment_name(application),
            worker.deployment(application, release),
        );
        let live = target.get("Deployment", &name).await?;
        ensure!(
            live.is_null() || belongs_to(&live, application),
            "Deployment {name} exists and is not a worker of {application}; delete it or rename the worker"
        );
        target
            .apply_or_merge(&wanted, |_| wanted.clone(), true)
            .await?;
        for policy in &policies {
            ensure!(
                !selects(policy, release)? || selects(policy, &wanted["spec"]["template"])?,
                "the NetworkPolicy {} would not apply to the worker {name}, which lacks the label {NAME_LABEL}; make it select `app: {application}`",
                text(&policy["metadata"]["name"])
            );
        }
    }
    Ok(())
}

/// A policy that excludes commands by their label does so on purpose, so that label is left out.
fn selects(policy: &Value, template: &Value) -> anyhow::Result<bool> {
    let selector: Option<_> = serde_json::from_value(policy["spec"]["podSelector"].clone())?;
    let mut labels: BTreeMap<String, String> =
        serde_json::from_value(template["metadata"]["labels"].clone())?;
    labels.remove(COMMAND);
    Ok(LabelSelector::from_api(selector.as_ref())?.matches(&labels))
}

/// Waits for the workers of a Deployment that is rolled out. The caller sets the time limit.
pub(crate) async fn wait(
    target: &Target,
    deployment: &Value,
    spinner: &ProgressBar,
) -> anyhow::Result<()> {
    let application = text(&deployment["metadata"]["name"]);
    for worker in Worker::all(&deployment["spec"]["template"])? {
        let (name, started) = (&worker.deployment_name(application), Instant::now());
        spinner.set_message(format!("waiting for the worker {name}"));
        while !reconnecting(|| is_current(target, application, name)).await? {
            ensure!(
                started.elapsed() < CONTROLLER_WAIT,
                "the worker {name} was not updated; see `kubectl events --for deployment/{application}`"
            );
            tokio::time::sleep(poll_interval(started)).await;
        }
        let rollout = Rollout {
            kind: "Deployment",
            name,
            image: "",
            template: &Value::Null,
            has_service: false,
            expects_port_soon: false,
            previous: &Value::Null,
        };
        rollout.wait(target, spinner).await.with_context(|| {
            format!("{application} runs the release, but one of its workers does not")
        })?;
    }
    Ok(())
}

async fn is_current(target: &Target, application: &str, worker: &str) -> anyhow::Result<bool> {
    let deployment = target.get("Deployment", application).await?;
    let sets = target.list("ReplicaSet", &selector(application)).await?;
    let worker = target.get("Deployment", worker).await?;
    let source = &worker["metadata"]["annotations"][DERIVED_FROM];
    Ok(newest_set(&deployment, &sets).is_some_and(|set| set["metadata"]["name"] == *source))
}
