//! Finds the restart that a Deployment's pods missed because they outlived a failed rollout.

use euston_api::labels::CONFIG_CHANGED_AT;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::deployment::same_template;
use crate::informers::{BY_CONTROLLER, Informers};
use crate::pods;

fn changed_at(template: &PodTemplateSpec) -> Option<(Timestamp, &String)> {
    let text = template
        .metadata
        .as_ref()?
        .annotations
        .as_ref()?
        .get(CONFIG_CHANGED_AT)?;
    Some((text.parse().ok()?, text))
}

/// The value of [`CONFIG_CHANGED_AT`] that a rollback has removed, if the restored template has pods from before that time.
pub(super) fn restart(
    informers: &Informers,
    workload: &ObjectMeta,
    template: &PodTemplateSpec,
) -> Option<String> {
    let sets = informers
        .replica_sets
        .by_index(BY_CONTROLLER, workload.uid.as_ref()?);
    let (time, text) = sets
        .iter()
        .filter_map(|set| changed_at(set.spec.template.as_ref()?))
        .max()?;
    let mut restarted = template.clone();
    let annotations = restarted
        .metadata
        .as_mut()?
        .annotations
        .get_or_insert_default();
    annotations.insert(CONFIG_CHANGED_AT.to_owned(), text.clone());
    // The restart is current, or is itself what was rolled back.
    if sets.iter().any(|set| same_template(&restarted, set)) {
        return None;
    }
    let current = sets.iter().find(|set| same_template(template, set))?;
    let own = informers
        .pods
        .by_index(BY_CONTROLLER, current.metadata.uid.as_ref()?);
    let mut created = own
        .iter()
        .filter(|pod| pods::is_active(pod))
        .flat_map(|pod| &pod.metadata.creation_timestamp);
    created.any(|at| at.0 < time).then(|| text.clone())
}
