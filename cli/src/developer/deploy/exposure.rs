//! The Service and the Ingress during a deployment. The cluster writes them; with servers of 0.3.0, this command does.

use std::time::Duration;

use anyhow::Context;
use euston_builder::project::selector;
use euston_client::errors;
use euston_release::{Action, Cause, Objects, Request, Stage, Status, Write};
use serde_json::{Value, json};

use super::progress::release_status;
use super::target::Target;

const POLL: Duration = Duration::from_millis(100);

/// A role may lack Ingresses.
pub(super) async fn read(target: &Target, name: &str) -> anyhow::Result<Objects> {
    let service = target.get("Service", name).await?;
    Ok(Objects::new(
        name,
        service,
        target.get_optional("Ingress", name).await?,
    ))
}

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

async fn write(
    target: &Target,
    name: &str,
    writes: Vec<Write>,
    dry_run: bool,
) -> anyhow::Result<()> {
    for Write {
        kind,
        action,
        mut body,
    } in writes
    {
        // Controllers change the objects' status at any time.
        if let Some(metadata) = body["metadata"].as_object_mut() {
            metadata.remove("resourceVersion");
        }
        match action {
            Action::Create => drop(target.apply(&body, dry_run).await?),
            Action::Patch => drop(target.merge(&body, dry_run).await?),
            Action::Delete if dry_run => {}
            Action::Delete => target.delete(kind.name(), name).await?,
        }
    }
    Ok(())
}

/// What a release changes in the two objects.
pub(super) struct Change {
    name: String,
    status: Status,
    pub(super) before: Objects,
    pub(super) after: Objects,
    /// Whether the cluster makes the change.
    pub(super) is_derived: bool,
}

impl Change {
    /// Has the server validate each write. `previous` is the Deployment that `workload` replaces, or null.
    pub(super) async fn prepare(
        target: &Target,
        name: &str,
        (previous, before): (&Value, Objects),
        (workload, request): (&Value, &Request),
    ) -> anyhow::Result<Self> {
        let last = release_status(previous);
        let template = serde_json::from_value(workload["spec"]["template"].clone())?;
        let cause = Cause::Deployment(request.clone());
        let mut status = Status::begin(last.as_ref(), &template, &cause, &before)?;
        // The former number is only a preference.
        status.node_port = None;
        let after = status.objects_at(&Stage::Complete.into(), &before);
        write(target, name, before.writes_to(&after)?, true).await?;
        status.node_port = request.node_port;
        Ok(Self {
            name: name.to_owned(),
            is_derived: workload["kind"] == json!("Deployment")
                && (last.is_some() || is_derived(target).await?),
            status,
            before,
            after,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        (self.before.writes_to(&self.after)).is_ok_and(|writes| writes.is_empty())
    }

    /// Brings the objects to a stage, unless the cluster does.
    pub(super) async fn advance(&self, target: &Target, stage: Stage) -> anyhow::Result<()> {
        if self.is_derived {
            return Ok(());
        }
        let objects = read(target, &self.name).await?;
        let next = self.status.objects_at(&stage.into(), &objects);
        write(target, &self.name, objects.writes_to(&next)?, false).await
    }

    /// To be called after a successful rollout. Returns the objects. The caller sets the time limit.
    pub(super) async fn finish(
        &self,
        target: &Target,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<Objects> {
        let (before, after) = (self.before.exposure(), self.after.exposure());
        if !self.is_derived && !after.covers(&before) {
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
        self.advance(target, Stage::Complete).await?;
        read(target, &self.name).await
    }
}
