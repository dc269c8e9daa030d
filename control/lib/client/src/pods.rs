//! The pod informer that the components of a process share.
//!
//! Pods are the most numerous and most frequently changed objects, and decoding a change costs more
//! than handling it, so the controllers and the scheduler share one cache.

use euston_api::owners;
use euston_api::release::RELEASE;
use euston_api::volumes::pod_claims;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::informer::Informer;
use crate::managed_fields::without_managed_fields;

/// Index by the uid of the controlling owner; what has none is under [`orphans_of`] its namespace.
pub const BY_CONTROLLER: &str = "controller";
/// Index of pods by the node they are bound to.
pub const BY_NODE: &str = "node";
/// Index of pods by the [`claim_value`] of the claims that they have.
pub const BY_CLAIM: &str = "claim";

/// Of a pod's annotations this one and [`RELEASE`] are kept, and those that begin with [`OF_JOBS`] or [`SAFE_TO_EVICT`].
pub const POD_DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
/// The prefix of the annotations that the Job controller sets on pods.
pub const OF_JOBS: &str = "batch.kubernetes.io/";
/// Allows or forbids the node autoscaler to evict a pod.
pub const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";

/// The index value under which objects of `namespace` without a controller are found.
#[must_use]
pub fn orphans_of(namespace: &str) -> String {
    format!("orphan/{namespace}")
}

/// The value of an object in [`BY_CONTROLLER`].
#[must_use]
pub fn controller_value(meta: &ObjectMeta) -> Vec<String> {
    vec![match owners::controller_of(meta) {
        Some(owner) => owner.uid.clone(),
        None => orphans_of(meta.namespace.as_deref().unwrap_or_default()),
    }]
}

/// The index value of a claim.
#[must_use]
pub fn claim_value(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

fn claims_of(pod: &Pod) -> Vec<String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let claims = pod.spec.iter().flat_map(|spec| pod_claims(name, spec));
    claims
        .map(|claim| claim_value(namespace, &claim.claim))
        .collect()
}

/// Watches all pods until `shutdown`, with this module's indexes. It keeps only the fields that
/// controllers and scheduler read, so a cached pod must never be written back whole.
#[must_use]
pub fn all_pods(client: &Client, shutdown: CancellationToken) -> Informer<Pod> {
    Informer::builder(Api::<Pod>::all(without_managed_fields(client)))
        .trim(trim)
        .by_labels()
        .index(BY_CONTROLLER, |pod| controller_value(&pod.metadata))
        .index(BY_NODE, |pod| {
            let node = pod.spec.iter().filter_map(|spec| spec.node_name.clone());
            node.collect()
        })
        .index(BY_CLAIM, claims_of)
        .start(shutdown)
}

fn trim(pod: &mut Pod) {
    if let Some(annotations) = &mut pod.metadata.annotations {
        annotations.retain(|name, _| {
            name == POD_DELETION_COST
                || name == RELEASE
                || name.starts_with(OF_JOBS)
                || name.starts_with(SAFE_TO_EVICT)
        });
    }
    let ends = pod.metadata.deletion_timestamp.is_some();
    if let Some(status) = pod.status.as_mut().filter(|_| !ends) {
        trim_status(status);
    }
    let Some(spec) = &mut pod.spec else { return };
    if let Some(volumes) = &mut spec.volumes {
        volumes.retain(|v| {
            v.persistent_volume_claim.is_some()
                || v.ephemeral.is_some()
                || v.empty_dir.is_some()
                || v.host_path.is_some()
        });
    }
    let first = spec.init_containers.iter_mut().flatten();
    for container in spec.containers.iter_mut().chain(first) {
        container.args = None;
        container.command = None;
        container.env = None;
        container.env_from = None;
        container.volume_mounts = None;
        container.liveness_probe = None;
        container.readiness_probe = None;
        container.startup_probe = None;
    }
}

/// Conditions that track startup, which a running pod has passed.
const ON_THE_WAY: [&str; 4] = [
    "PodScheduled",
    "PodReadyToStartContainers",
    "Initialized",
    "ContainersReady",
];

/// Drops the parts of the status that add nothing for a healthy running pod. They are as large as
/// the rest of the pod.
fn trim_status(status: &mut PodStatus) {
    status.host_ip = None;
    status.host_ips = None;
    status.qos_class = None;
    if status.phase.as_deref() != Some("Running") {
        return;
    }
    let conditions = status.conditions.get_or_insert_default();
    conditions.retain(|c| c.status != "True" || !ON_THE_WAY.contains(&c.type_.as_str()));
    // Allocated resources matter while a resize is pending.
    let resizes = conditions.iter().any(|c| c.type_ == "PodResizePending");
    let is_quiet = |container: &ContainerStatus| {
        let state = container.state.as_ref();
        container.restart_count == 0 && state.is_some_and(|state| state.running.is_some())
    };
    let mut containers = status.container_statuses.iter().flatten();
    if !resizes && containers.all(is_quiet) {
        status.container_statuses = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn of_a_pod_that_runs_as_it_should_little_is_kept() {
        let check = |phase: &str,
                     restarts: i32,
                     deleted: Option<&str>,
                     resize: &str,
                     expect: &str| {
            let types = [ON_THE_WAY[0], "Ready", resize];
            let conditions = types.map(|type_| json!({"type": type_, "status": "True"}));
            let mut pod: Pod = serde_json::from_value(json!({
                "metadata": {"deletionTimestamp": deleted},
                "status": {"phase": phase, "conditions": conditions, "containerStatuses": [{
                    "name": "c", "image": "", "imageID": "", "ready": true, "restartCount": restarts,
                    "state": {"running": {}},
                }]},
            }))
            .unwrap();
            trim(&mut pod);
            let status: Value = serde_json::to_value(&pod.status).unwrap();
            let kept = status["conditions"].as_array().unwrap().iter();
            let mut kept: Vec<_> = kept.filter_map(|c| c["type"].as_str()).collect();
            kept.extend(status.get("containerStatuses").map(|_| "containers"));
            assert_eq!(kept.join(" "), expect, "{phase} {restarts} {deleted:?}");
        };
        let now = Some("2026-01-01T00:00:00Z");
        check("Running", 0, None, "a.b/gate", "Ready a.b/gate");
        check("Running", 1, None, "a.b/gate", "Ready a.b/gate containers");
        check(
            "Running",
            0,
            None,
            "PodResizePending",
            "Ready PodResizePending containers",
        );
        check("Running", 0, now, "x", "PodScheduled Ready x containers");
        check("Pending", 0, None, "x", "PodScheduled Ready x containers");
    }
}
