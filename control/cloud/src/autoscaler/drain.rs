//! Which pods may be evicted, and how many at a time.
//!
//! The rules are those of Kubernetes' cluster autoscaler, whose annotations they honour.

use std::collections::HashMap;
use std::sync::Arc;

use euston_api::owners::controller_of;
use euston_client::ObjectKey;
use euston_client::pods::SAFE_TO_EVICT;
use euston_scheduler::Budget;
use euston_scheduler::simulation::Simulation;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};

use super::world::World;
use crate::nodes;

/// Names the `emptyDir` and `hostPath` volumes of a pod whose contents may be lost.
const SAFE_LOCAL_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
/// A replica that is older than this and still not ready no longer delays the eviction of others.
const STARTUP_MAX: SignedDuration = SignedDuration::from_mins(1);

pub(super) fn is_daemon(pod: &Pod) -> bool {
    controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "DaemonSet")
}

/// Whether the pod must leave its node before that is deleted.
pub(crate) fn needs_eviction(pod: &Pod) -> bool {
    Simulation::node_of(pod).is_some() && !is_daemon(pod)
}

pub(super) fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

fn annotation<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata
        .annotations
        .as_ref()?
        .get(key)
        .map(String::as_str)
}

/// Why the pod must stay. When its pool `is_deleted`, only an annotation or a claim keeps it; the API enforces budgets.
pub(super) fn obstacle(pod: &Pod, budgets: &[Budget], is_deleted: bool) -> Option<String> {
    let volumes = || {
        pod.spec
            .iter()
            .flat_map(|spec| spec.volumes.iter().flatten())
    };
    let expendable = annotation(pod, SAFE_LOCAL_VOLUMES).unwrap_or_default();
    let local = volumes().find(|volume| {
        let on_disk = volume
            .empty_dir
            .as_ref()
            .is_some_and(|dir| dir.medium.as_deref() != Some("Memory"));
        (on_disk || volume.host_path.is_some())
            && !expendable.split(',').any(|name| name.trim() == volume.name)
    });
    let is_exhausted = |budget: &Budget| {
        budget.allowed < 1
            && pod.metadata.namespace.as_deref() == Some(&*budget.namespace)
            && budget
                .selector
                .matches_optional(pod.metadata.labels.as_ref())
    };
    let why = match (annotation(pod, SAFE_TO_EVICT), local) {
        _ if is_terminating(pod) => return None,
        (Some("false"), _) => format!("has the annotation {SAFE_TO_EVICT}=false"),
        _ if volumes().any(|volume| volume.persistent_volume_claim.is_some()) => {
            "has a PersistentVolumeClaim".to_owned()
        }
        _ if is_deleted => return None,
        _ if budgets.iter().any(is_exhausted) => "is protected by a PodDisruptionBudget".to_owned(),
        (Some("true"), _) => return None,
        _ if controller_of(&pod.metadata).is_none() => "has no controller".to_owned(),
        (_, Some(volume)) => format!("has the local volume {}", volume.name),
        _ if volumes().any(|volume| volume.ephemeral.is_some()) => {
            "has an ephemeral volume".to_owned()
        }
        _ => return None,
    };
    Some(format!("pod {} {why}", ObjectKey::of(&pod.metadata)))
}

/// The nodes that hold data, each with the name of one such volume. An ephemeral volume does not count: it belongs to its pod.
pub(super) fn volumes_by_node<'a>(world: &World<'a>) -> HashMap<&'a str, &'a str> {
    let is_ephemeral = |volume: &PersistentVolume, node: &str| {
        let claim = volume
            .spec
            .as_ref()
            .and_then(|spec| spec.claim_ref.as_ref());
        world.pods_on(node).iter().any(|pod| {
            let volumes = pod
                .spec
                .iter()
                .flat_map(|spec| spec.volumes.iter().flatten());
            volumes
                .filter(|volume| volume.ephemeral.is_some())
                .any(|volume| {
                    let name = euston_api::volumes::ephemeral_claim(
                        pod.metadata.name.as_deref().unwrap_or_default(),
                        &volume.name,
                    );
                    claim.is_some_and(|claim| {
                        claim.namespace == pod.metadata.namespace && claim.name == Some(name)
                    })
                })
        })
    };
    let mut found = HashMap::new();
    for volume in &world.snapshot.volumes {
        for node in nodes::holding(volume) {
            if !is_ephemeral(volume, node) {
                found.insert(node, volume.metadata.name.as_deref().unwrap_or_default());
            }
        }
    }
    found
}

/// Those of `pods` to evict now: at most a quarter of a controller's replicas, and at least one, are unavailable at a time.
pub(super) fn pace(world: &World<'_>, pods: &[&Arc<Pod>]) -> Vec<Arc<Pod>> {
    fn owner(pod: &Pod) -> Option<&str> {
        controller_of(&pod.metadata).map(|owner| owner.uid.as_str())
    }
    // Replicas, and those of them that are starting or terminating.
    let mut counts: HashMap<&str, (usize, usize)> = pods
        .iter()
        .filter_map(|pod| Some((owner(pod)?, (0, 0))))
        .collect();
    for pod in &world.snapshot.pods {
        if let Some((replicas, unavailable)) = owner(pod).and_then(|owner| counts.get_mut(owner)) {
            let changed = pod
                .metadata
                .deletion_timestamp
                .as_ref()
                .or(pod.metadata.creation_timestamp.as_ref());
            let is_recent =
                changed.is_some_and(|time| world.input.now.duration_since(time.0) < STARTUP_MAX);
            *replicas += usize::from(!is_terminating(pod));
            *unavailable += usize::from(is_recent && (is_terminating(pod) || !is_ready(pod)));
        }
    }
    for pod in &world.plan.evict {
        if let Some((_, unavailable)) = owner(pod).and_then(|owner| counts.get_mut(owner)) {
            *unavailable += 1;
        }
    }
    let mut candidates: Vec<&Arc<Pod>> = pods
        .iter()
        .copied()
        .filter(|pod| !is_terminating(pod))
        .collect();
    // A plan on an informer that is behind then selects the same pods again.
    candidates.sort_by_key(|pod| (&pod.metadata.namespace, &pod.metadata.name));
    candidates.retain(
        |pod| match owner(pod).and_then(|owner| counts.get_mut(owner)) {
            Some((replicas, unavailable)) if is_ready(pod) => {
                *unavailable += 1;
                *unavailable <= (*replicas / 4).max(1)
            }
            _ => true,
        },
    );
    candidates.into_iter().cloned().collect()
}
