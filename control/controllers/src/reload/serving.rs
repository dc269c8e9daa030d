//! Brings a change to the pods that serve while an application's latest release does not start.
//!
//! The latest release is restarted first, because the change may repair it. If it fails again, the Deployment returns to the
//! serving release, which `missed` then restarts.

use std::sync::Arc;

use euston_api::labels::{POD_TEMPLATE_HASH, RESTART_ON_CONFIG_CHANGE};
use euston_release::{OUTDATED_CONFIG, application};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::deployment::{same_template, serves_instead};
use crate::informers::{BY_CONTROLLER, Informers};
use crate::pods;

/// A rollout that has no available pod yet.
pub(super) struct Rollout {
    pub(super) serving: ReplicaSet,
    latest: Option<Arc<ReplicaSet>>,
}

impl Rollout {
    /// `None` for a workload that `euston deploy` did not create, because its author would write the template again.
    pub(super) fn of(
        informers: &Informers,
        workload: &ObjectMeta,
        template: &PodTemplateSpec,
    ) -> Option<Self> {
        application(workload)?;
        let sets = (informers.replica_sets).by_index(BY_CONTROLLER, workload.uid.as_ref()?);
        let latest = sets
            .iter()
            .find(|set| same_template(template, set))
            .cloned();
        let serving = serves_instead(latest.as_deref(), sets.iter().map(|set| &**set))?.clone();
        Some(Self { serving, latest })
    }

    pub(super) fn has_failed(&self, informers: &Informers, deployment: &Deployment) -> bool {
        let Some(uid) = self
            .latest
            .as_ref()
            .and_then(|set| set.metadata.uid.as_ref())
        else {
            return false;
        };
        let status = deployment
            .status
            .iter()
            .filter(|status| status.observed_generation == deployment.metadata.generation);
        let mut conditions = status.flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|one| {
            one.type_.as_deref() == Some("Progressing") && one.status.as_deref() == Some("False")
        }) || informers
            .pods
            .by_index(BY_CONTROLLER, uid)
            .iter()
            .any(|pod| cannot_start(pod))
    }

    /// The strategic merge patch that gives the Deployment the serving release's template.
    pub(super) fn restore(&self, deployment: &ObjectMeta) -> Option<Value> {
        let mut template = self.serving.spec.template.clone()?;
        template
            .metadata
            .as_mut()?
            .labels
            .as_mut()?
            .remove(POD_TEMPLATE_HASH);
        Some(json!({
            "metadata": {
                "resourceVersion": deployment.resource_version,
                "annotations": {OUTDATED_CONFIG: null, RESTART_ON_CONFIG_CHANGE: "true"},
            },
            "spec": {"template": {"$patch": "replace", "metadata": template.metadata, "spec": template.spec}},
        }))
    }
}

fn cannot_start(pod: &Pod) -> bool {
    let mut containers = pod
        .status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten());
    let lacks_config = containers.any(|container| {
        let waiting = container
            .state
            .as_ref()
            .and_then(|state| state.waiting.as_ref());
        waiting.is_some_and(|state| state.reason.as_deref() == Some("CreateContainerConfigError"))
    });
    lacks_config || pods::restarts(pod) > 0
}
