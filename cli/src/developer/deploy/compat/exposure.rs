//! Servers of 0.3.0 do not derive a Service and an Ingress from a release, so the client writes them. No server does so for a Job.

use std::time::Duration;

use anyhow::Context;
use euston_api::release::annotate;
use euston_builder::project::selector;
use euston_client::errors;
use euston_release::{RELEASE, Stage, Status};
use serde_json::Value;

use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::derived;
use crate::developer::deploy::cluster::json::text;

const POLL: Duration = Duration::from_millis(100);

/// Whether every server derives the objects from a release.
async fn is_derived(target: &Target) -> anyhow::Result<bool> {
    let request = http::Request::get(euston_plane::releases::PATH).body(Vec::new())?;
    match target.client.request::<Value>(request).await {
        Ok(response) => Ok(response["enabled"] == true),
        // An older server authorizes the unknown path before it looks for it.
        Err(error) if errors::status(&error).is_some_and(|one| matches!(one.code, 403 | 404)) => {
            Ok(false)
        }
        Err(error) => Err(error).context("cannot find out the servers' version"),
    }
}

pub(crate) struct Writer {
    name: String,
    status: Status,
}

impl Writer {
    /// `has_status` says whether the cluster has derived the objects of the previous release.
    pub(crate) async fn unless_derived(
        target: &Target,
        workload: &Value,
        has_status: bool,
        status: Status,
    ) -> anyhow::Result<Option<Self>> {
        let is_derived =
            workload["kind"] == "Deployment" && (has_status || is_derived(target).await?);
        let name = text(&workload["metadata"]["name"]).to_owned();
        Ok((!is_derived).then_some(Self { name, status }))
    }

    /// Brings the objects to a stage.
    pub(crate) async fn advance(&self, target: &Target, stage: Stage) -> anyhow::Result<()> {
        let objects = derived::read(target, &self.name).await?;
        let next = self.status.objects_at(&stage.into(), &objects);
        derived::write(target, &self.name, objects.writes_to(&next)?, false).await
    }

    /// A release that `removes` a protection keeps it until the previous pods are gone. The caller sets the time limit.
    pub(crate) async fn finish(
        &self,
        target: &Target,
        removes: bool,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        if removes {
            self.advance(target, Stage::Replaced).await?;
            let terminates = |pod: &Value| pod["metadata"]["deletionTimestamp"].is_string();
            while target
                .list("Pod", &selector(&self.name))
                .await?
                .iter()
                .any(terminates)
            {
                tokio::time::sleep(POLL).await;
            }
            warnings.push("a rollback will not restore the removed protections, because a server is not upgraded".to_owned());
        }
        self.advance(target, Stage::Complete).await
    }
}

/// Whether only the annotation would replace the pods of a Deployment that 0.3.0 created. `dry_run` returns what the server would store.
pub(crate) async fn is_only_declared(
    workload: &Value,
    live: &Value,
    dry_run: impl AsyncFnOnce(Value) -> anyhow::Result<Value>,
) -> anyhow::Result<bool> {
    let template = &live["spec"]["template"];
    if live.is_null() || template["metadata"]["annotations"][RELEASE].is_string() {
        return Ok(false);
    }
    let mut without = workload.clone();
    annotate(&mut without["spec"]["template"], RELEASE, None);
    Ok(dry_run(without).await?["spec"]["template"] == *template)
}
