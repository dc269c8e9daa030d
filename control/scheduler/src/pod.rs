//! The scheduler's view of a pod, computed once per pod update.

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_api::placement::{HostPort, NodeTerms};
use euston_api::volumes::{PodClaim, pod_claims};
use euston_client::ObjectKey;
use k8s_openapi::api::core::v1::{Pod, PodSpec, Toleration};

use crate::inter_pod::InterPodConstraints;
use crate::resources::Resources;
use crate::volumes::Demand;

/// The default request used to score pods that have none, so that ten of them weigh more than one.
/// It is small because Wasm pods are. Filters use only real requests.
const ASSUMED_CPU_MILLI: i64 = 10;
const ASSUMED_MEMORY: i64 = 16 << 20;

/// A pod as the scheduler sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct PodInfo {
    /// Namespace and name.
    pub key: ObjectKey,
    /// Distinguishes it from an earlier pod of the same name.
    pub uid: String,
    /// The name of the scheduler profile.
    pub scheduler: String,
    /// Its labels, which other pods' selectors match.
    pub labels: BTreeMap<String, String>,
    /// The creation time in Unix seconds.
    pub created: i64,
    /// The pod is terminating. It counts against its node until it has terminated.
    pub leaving: bool,
    /// Its resource requests.
    pub requests: Resources,
    /// The CPU request or its default in millicores, for scoring.
    pub scored_cpu_milli: i64,
    /// The memory request or its default in bytes, for scoring.
    pub scored_memory: i64,
    /// Its node selector and node affinity.
    pub nodes: NodeTerms,
    /// Its tolerations.
    pub tolerations: Vec<Toleration>,
    /// Ports on the node.
    pub host_ports: Vec<HostPort>,
    /// Image references of its containers.
    pub images: Vec<String>,
    /// UID of the controller that owns it; replicas share it.
    pub owner: Option<Arc<str>>,
    /// Higher goes first.
    pub priority: i32,
    /// Whether it may preempt lower-priority pods.
    pub preempts: bool,
    /// Its inter-pod affinity and spread constraints.
    pub company: InterPodConstraints,
    /// Its PersistentVolumeClaims.
    pub claims: Vec<PodClaim>,
    /// The node requirements of its claims. Set only during a scheduling cycle.
    pub volumes: Demand,
}

impl PodInfo {
    /// Extracts the scheduling fields from a Pod.
    pub fn new(pod: &Pod) -> Self {
        let fallback = Default::default();
        let spec = pod.spec.as_ref().unwrap_or(&fallback);
        let requests = Resources::of_pod(spec);
        let all = || {
            spec.init_containers
                .iter()
                .flatten()
                .chain(&spec.containers)
        };
        let owner = pod
            .metadata
            .owner_references
            .iter()
            .flatten()
            .find(|o| o.controller == Some(true))
            .map(|o| o.uid.as_str().into());
        let assume = |requested: i64, assumed: i64| if requested > 0 { requested } else { assumed };
        let labels = pod.metadata.labels.clone().unwrap_or_default();
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        Self {
            key: ObjectKey::of(&pod.metadata),
            uid: pod.metadata.uid.clone().unwrap_or_default(),
            scheduler: scheduler_of(spec).to_owned(),
            created: pod
                .metadata
                .creation_timestamp
                .as_ref()
                .map_or(0, |time| time.0.as_second()),
            leaving: pod.metadata.deletion_timestamp.is_some(),
            company: InterPodConstraints::of_pod(namespace, &labels, spec),
            labels,
            scored_cpu_milli: assume(requests.cpu_milli, ASSUMED_CPU_MILLI),
            scored_memory: assume(requests.memory, ASSUMED_MEMORY),
            requests,
            nodes: NodeTerms::of_pod(spec),
            tolerations: spec.tolerations.clone().unwrap_or_default(),
            host_ports: HostPort::of_pod(spec),
            images: all().filter_map(|c| c.image.clone()).collect(),
            owner,
            priority: spec.priority.unwrap_or(0),
            preempts: spec.preemption_policy.as_deref() != Some("Never"),
            claims: pod_claims(pod.metadata.name.as_deref().unwrap_or_default(), spec),
            volumes: Demand::default(),
        }
    }

    /// Whether both pods get the same filter results and scores on every node, as replicas of a
    /// workload do. Names, labels and priority are ignored.
    pub fn is_like(&self, other: &Self) -> bool {
        self.owner == other.owner
            && self.images == other.images
            && self.company.spread == other.company.spread
            && self.is_like_abroad(other)
    }

    /// Whether both pods get the same results on nodes that [have](crate::NodeInfo::knows) no pods
    /// or images of either workload.
    pub fn is_like_abroad(&self, other: &Self) -> bool {
        self.is_spread_by_owner() == other.is_spread_by_owner()
            && self.requests == other.requests
            && self.scored_cpu_milli == other.scored_cpu_milli
            && self.scored_memory == other.scored_memory
            && self.nodes == other.nodes
            && self.tolerations == other.tolerations
            && self.host_ports == other.host_ports
            && self.volumes.is_empty()
            && other.volumes.is_empty()
    }

    /// A pod with the [same requirements](Self::is_like_abroad) whose owner and images are on no
    /// node.
    pub(crate) fn stranger(&self) -> Self {
        Self {
            owner: self.is_spread_by_owner().then(|| "".into()),
            images: Vec::new(),
            company: InterPodConstraints::default(),
            ..self.clone()
        }
    }

    /// Whether the default spreading of replicas applies: the pod has an owner and no spread
    /// constraints.
    pub fn is_spread_by_owner(&self) -> bool {
        self.owner.is_some() && self.company.spread.is_empty()
    }
}

/// The name of the pod's scheduler profile.
pub(crate) fn scheduler_of(spec: &PodSpec) -> &str {
    spec.scheduler_name
        .as_deref()
        .unwrap_or("default-scheduler")
}

/// A pod's scheduling state, derived from the pod alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Situation<'a> {
    /// It is bound and uses this node's resources.
    Assigned(&'a str),
    /// It waits for this scheduler to give it a node.
    Pending,
    /// It would be pending, but has scheduling gates.
    Gated,
    /// It has terminated, is terminating without a node, or belongs to another scheduler.
    NotOurs,
}

/// Classifies a pod. `is_ours` tests whether a `schedulerName` is one of this scheduler's profiles.
pub(crate) fn situation(pod: &Pod, is_ours: impl Fn(&str) -> bool) -> Situation<'_> {
    let Some(spec) = &pod.spec else {
        return Situation::NotOurs;
    };
    let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
    if matches!(phase, Some("Succeeded" | "Failed")) {
        return Situation::NotOurs;
    }
    match spec.node_name.as_deref() {
        Some(node) if !node.is_empty() => return Situation::Assigned(node),
        _ => {}
    }
    let gated = spec
        .scheduling_gates
        .as_ref()
        .is_some_and(|g| !g.is_empty());
    if !is_ours(scheduler_of(spec)) || pod.metadata.deletion_timestamp.is_some() {
        Situation::NotOurs
    } else if gated {
        Situation::Gated
    } else {
        Situation::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(value: Value) -> Pod {
        let mut value = value;
        value["spec"]["containers"] =
            json!([{"name": "c", "image": "app:v1", "ports": [{"containerPort": 80}]}]);
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn only_pending_pods_of_this_scheduler_are_ours() {
        let deleted = "2026-01-01T00:00:00Z";
        for (value, expect) in [
            (json!({}), Situation::Pending),
            (
                json!({"spec": {"schedulerName": "default-scheduler"}}),
                Situation::Pending,
            ),
            (
                json!({"spec": {"schedulerName": "other"}}),
                Situation::NotOurs,
            ),
            (
                json!({"spec": {"schedulerName": "other", "nodeName": "n"}}),
                Situation::Assigned("n"),
            ),
            (json!({"spec": {"nodeName": ""}}), Situation::Pending),
            (
                json!({"spec": {"schedulingGates": [{"name": "g"}]}}),
                Situation::Gated,
            ),
            (json!({"spec": {"schedulingGates": []}}), Situation::Pending),
            (
                json!({"metadata": {"deletionTimestamp": deleted}}),
                Situation::NotOurs,
            ),
            (
                json!({"metadata": {"deletionTimestamp": deleted}, "spec": {"nodeName": "n"}}),
                Situation::Assigned("n"),
            ),
            (
                json!({"spec": {"nodeName": "n"}, "status": {"phase": "Succeeded"}}),
                Situation::NotOurs,
            ),
            (json!({"status": {"phase": "Failed"}}), Situation::NotOurs),
            (json!({"status": {"phase": "Pending"}}), Situation::Pending),
        ] {
            let pod = pod(value.clone());
            assert_eq!(
                situation(&pod, |name| name == "default-scheduler"),
                expect,
                "{value}"
            );
        }
    }
}
