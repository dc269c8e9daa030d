//! The Service and the Ingress during a deployment.

use euston_release::{Cause, Objects, Request, Stage, Status};
use serde_json::Value;

use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::derived;
use crate::developer::deploy::compat::exposure::Writer;
use crate::developer::deploy::wait::progress::release_status;

/// What a release changes in the two objects.
pub(crate) struct Change {
    name: String,
    pub(crate) before: Objects,
    pub(crate) after: Objects,
    /// `None` if the cluster makes the change.
    pub(crate) writer: Option<Writer>,
}

impl Change {
    /// Has the server validate each write. `previous` is the Deployment that `workload` replaces, or null.
    pub(crate) async fn prepare(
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
        derived::write(target, name, before.writes_to(&after)?, true).await?;
        status.node_port = request.node_port;
        Ok(Self {
            name: name.to_owned(),
            writer: Writer::unless_derived(target, workload, last.is_some(), status).await?,
            before,
            after,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        (self.before.writes_to(&self.after)).is_ok_and(|writes| writes.is_empty())
    }

    /// To be called after a successful rollout. Returns the objects. The caller sets the time limit.
    pub(crate) async fn finish(
        &self,
        target: &Target,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<Objects> {
        if let Some(writer) = &self.writer {
            let removes = !self.after.exposure().covers(&self.before.exposure());
            writer.finish(target, removes, warnings).await?;
        }
        derived::read(target, &self.name).await
    }
}
