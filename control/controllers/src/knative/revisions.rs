//! The controller of Revisions: resolves their images, and writes their workloads and statuses.

use std::sync::Arc;
use std::time::Duration;

use euston_client::{Next, ObjectKey};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;

use super::conditions::Verdict;
use super::kinds::{Images, Revision, RevisionStatus};
use super::revision::{self, Observed};
use super::workload::{Workload, deployment_name};
use super::{RETRY_REFUSED, World, digests, reach, write};
use crate::error::Error;
use crate::informers::BY_CONTROLLER;
use crate::run::Reconcile;

/// No event reports that an image was pushed. A revision waits for a tenth of its age between checks, within these bounds.
const POLL_MIN: Duration = Duration::from_secs(1);
const POLL_MAX: Duration = Duration::from_secs(30);

pub(super) struct Revisions(pub(super) Arc<World>);

impl Revisions {
    fn pods(&self, deployment: &Deployment) -> Vec<Arc<Pod>> {
        let informers = &self.0.shared.informers;
        let uid = deployment.metadata.uid.as_deref().unwrap_or_default();
        let sets = informers.replica_sets.by_index(BY_CONTROLLER, uid);
        let uids = sets.iter().filter_map(|set| set.metadata.uid.as_deref());
        uids.flat_map(|uid| informers.pods.by_index(BY_CONTROLLER, uid))
            .collect()
    }

    /// Writes the Service, the Deployment and the HorizontalPodAutoscaler, up to the first that is refused.
    async fn write_workload(
        &self,
        revision: &Revision,
        workload: &Workload<'_>,
        deployment: &mut Option<Arc<Deployment>>,
    ) -> Result<Option<Verdict>, Error> {
        let (world, key) = (&self.0, ObjectKey::of(&revision.metadata));
        let informers = &world.shared.informers;
        let service = informers.services.get_key(&key);
        if let Err(refused) = world.keep(revision, service, workload.service()).await? {
            return Ok(Some(refused));
        }
        match world
            .keep(revision, deployment.clone(), workload.deployment())
            .await?
        {
            Ok(written) => *deployment = Some(written),
            Err(refused) => return Ok(Some(refused)),
        }
        match (workload.autoscaler(), informers.autoscalers.get_key(&key)) {
            (Some(wanted), current) => {
                return Ok(world.keep(revision, current, wanted).await?.err());
            }
            (None, Some(current)) => {
                write::delete(&world.shared.client, revision, &*current).await?
            }
            (None, None) => {}
        }
        Ok(None)
    }
}

impl Reconcile for Revisions {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let world = &self.0;
        let Some(revision) = world.revisions.get_key(key) else {
            return Ok(Next::Done);
        };
        if revision.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        let (settings, now) = (world.settings(), world.now());
        let workload = Workload::new(
            &revision,
            &settings,
            reach::is_reached(world, key, &revision),
        );
        let uid = revision.metadata.uid.as_deref().unwrap_or_default();
        let deployments = &world.shared.informers.deployments;
        let deployment = deployments.get(&key.namespace, &deployment_name(&key.name));
        let mut deployment =
            deployment.filter(|one| euston_api::owners::is_controlled_by(&one.metadata, uid));
        let stored = revision.status.as_ref().map(|status| status.images.clone());
        let mut images: Images = stored.unwrap_or_default();
        let is_resolved = !images.container_statuses.is_empty();
        let mut observed = Observed::default();
        let mut next = Next::Done;

        if !is_resolved && deployment.is_none() {
            // The Deployment follows when the cache shows the digests, so that a tag is never resolved for it twice.
            match Box::pin(digests::resolve(world, &revision, &workload)).await? {
                Ok(resolved) => images = resolved,
                Err(verdict) => {
                    let created = revision.metadata.creation_timestamp.as_ref();
                    let age = created.map(|at| crate::clock::age(at.0, now.0));
                    let age = age.unwrap_or_default();
                    observed.unresolved = Some(match verdict {
                        Verdict::NotYet(..) if age > workload.progress_deadline => {
                            Verdict::no("ProgressDeadlineExceeded", "no pod has pulled its images")
                        }
                        verdict => verdict,
                    });
                    next = Next::After((age / 10).clamp(POLL_MIN, POLL_MAX));
                }
            }
        } else {
            digests::remove_resolver(world, &revision).await?;
            observed.refused =
                Box::pin(self.write_workload(&revision, &workload, &mut deployment)).await?;
            if observed.refused.is_some() {
                next = Next::After(RETRY_REFUSED);
            }
        }
        if let Some(deployment) = &deployment
            && let available = (deployment.status.as_ref()).and_then(|s| s.available_replicas)
            && (!is_resolved || !revision.is_ready() || available.unwrap_or_default() == 0)
        {
            observed.pods = self.pods(deployment);
        }
        let running = observed
            .pods
            .iter()
            .find(|pod| digests::phase(pod) == Some("Running"));
        if let Some(pod) = running.filter(|_| !is_resolved) {
            let adopted = digests::adopt(&world.shared.client, &revision, pod).await?;
            images = adopted.unwrap_or_default();
        }

        observed.deployment = deployment;
        let serving = images
            .container_statuses
            .get(revision.spec.serving_container());
        let status = RevisionStatus {
            log_url: settings
                .log_url
                .as_ref()
                .map(|url| url.replace("${REVISION_UID}", uid)),
            image_digest: serving.and_then(|one| one.image_digest.clone()),
            images,
            ..revision::status(&revision, workload.scaling.initial, observed, &now)
        };
        world.tell(&revision, status).await?;
        Ok(next)
    }
}
