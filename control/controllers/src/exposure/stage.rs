//! Finds out how far a rollout is, and which releases have pods. No I/O.

use std::sync::Arc;

use euston_api::owners;
use euston_api::standby::{GRANT, Grant};
use euston_release::{Exposure, Stage, Step};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};

use crate::{canary, pods};

/// A Deployment and its ReplicaSets.
pub(crate) struct Rollout<'a> {
    pub(crate) deployment: &'a Deployment,
    /// Of its template.
    pub(crate) hash: String,
    /// That of its template.
    pub(crate) current: Option<&'a ReplicaSet>,
    /// That with the highest revision so far.
    pub(crate) latest: Option<&'a ReplicaSet>,
    /// All but `current`, both as they are and as they are about to be written.
    pub(crate) others: Vec<&'a ReplicaSet>,
}

fn owns(set: &ReplicaSet, pod: &Pod) -> bool {
    owners::is_controlled_by(
        &pod.metadata,
        set.metadata.uid.as_deref().unwrap_or_default(),
    )
}

/// Whether it has pods that do not terminate, or may still create one.
fn is_active(set: &ReplicaSet) -> bool {
    set.spec.replicas != Some(0)
        || set.status.as_ref().is_none_or(|status| {
            status.replicas > 0 || status.observed_generation < set.metadata.generation
        })
}

impl Rollout<'_> {
    /// Whether an earlier ReplicaSet has the template, or had it before a restart that followed the rollback at once.
    pub(super) fn is_rollback(&self) -> bool {
        let own = &self.deployment.spec.template;
        let has_release = |set: &&ReplicaSet| {
            (set.spec.template.as_ref()).is_some_and(|its| {
                its.spec == own.spec && Exposure::of(its).ok() == Exposure::of(own).ok()
            })
        };
        self.current.is_some()
            || self.others.iter().any(has_release) && !self.latest.iter().any(has_release)
    }

    /// The step, and the other templates that have pods, those that serve first. `selected` are the pods that the application's Service selects.
    pub(super) fn step(&self, selected: &[Arc<Pod>]) -> (Step, Vec<&PodTemplateSpec>) {
        let running = selected.iter().filter(|pod| !pods::is_finished(pod));
        let (own, left): (Vec<_>, Vec<_>) =
            running.partition(|pod| self.current.is_some_and(|set| owns(set, pod)));
        let annotations = self.deployment.metadata.annotations.as_ref();
        let standby = annotations.and_then(|all| Some(Grant::parse(all.get(GRANT)?).replica_set));
        let mut others = Vec::from_iter(self.others.iter().filter(|set| {
            is_active(set) || left.iter().any(|pod| owns(set, pod)) || set.metadata.name == standby
        }));
        let is_serving = |pod: &Pod| pods::is_ready(pod) && !pods::is_terminating(pod);
        others.sort_by_key(|set| {
            (
                !left.iter().any(|pod| owns(set, pod) && is_serving(pod)),
                &set.metadata.name,
            )
        });
        let serves = own.iter().any(|pod| is_serving(pod));
        let check = self.current.and_then(canary::state);
        let is_accepted = check.is_none_or(|state| state.reason.is_accepted());
        let has_others = others.iter().any(|set| is_active(set));
        let is_alone = !has_others && is_accepted;
        // A pod that crashes at its start can be ready for a moment.
        let is_available = self
            .current
            .and_then(|set| set.status.as_ref()?.available_replicas)
            > Some(0);
        let takes_requests = match serves {
            true => is_accepted && is_available || !left.iter().any(|pod| is_serving(pod)),
            false => !has_others && left.is_empty(),
        };
        let has_orphans = left
            .iter()
            .any(|pod| !others.iter().any(|set| owns(set, pod)));
        let stage = match (serves, is_alone) {
            (true, true) if others.is_empty() && left.is_empty() => Stage::Complete,
            (true, true) => Stage::Replaced,
            (true, false) => Stage::Started,
            _ if has_orphans => Stage::Waiting,
            (false, true) if self.deployment.spec.replicas == Some(0) => Stage::Replaced,
            (false, _) => Stage::Starting,
        };
        let templates = others.iter().filter_map(|set| set.spec.template.as_ref());
        (Step::new(stage, takes_requests), templates.collect())
    }
}
