//! One file per plugin.

mod affinity;
mod allocation;
mod fit;
mod images;
#[cfg(test)]
mod neighbour_tests;
mod pod_affinity;
mod ports;
mod spread;
mod taints;
mod topology_spread;
mod unschedulable;
mod volumes;

pub(crate) use affinity::MISMATCH as AFFINITY_MISMATCH;
pub(crate) use allocation::{Allocation, Amount, BalancedAllocation};
pub(crate) use pod_affinity::InterPodAffinity;

use crate::framework::{Plugins, Score};
use crate::settings::Settings;

/// The plugins of the profile `default-scheduler`.
pub fn default_plugins() -> Plugins {
    plugins(&Settings::default())
}

/// All plugins, with the weights that they have in Kubernetes.
pub(crate) fn plugins(settings: &Settings) -> Plugins {
    let nodes = || affinity::NodeAffinity {
        added: settings.added.clone(),
    };
    let mut scores: Vec<(i64, Box<dyn Score>)> = vec![
        (3, Box::new(taints::TaintToleration)),
        (2, Box::new(nodes())),
        (1, Box::new(settings.allocation.clone())),
        (1, Box::new(settings.balanced.clone())),
        (1, Box::new(images::ImageLocality)),
    ];
    if settings.spread.is_none() {
        scores.push((2, Box::new(spread::OwnerSpread)));
    }
    Plugins {
        filters: vec![
            Box::new(unschedulable::NodeUnschedulable),
            Box::new(taints::TaintToleration),
            Box::new(nodes()),
            Box::new(ports::NodePorts),
            Box::new(fit::Fit),
            Box::new(volumes::VolumeBinding),
        ],
        surveys: vec![
            (2, Box::new(topology_spread::PodTopologySpread)),
            (2, Box::new(settings.pod_affinity.clone())),
        ],
        scores,
        sample_percent: 0,
        spread: settings.spread.clone().unwrap_or_default(),
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::{Node, Pod};
    use serde_json::{Value, json};

    use crate::framework::{Filter, Reason};
    use crate::node::{NodeFacts, NodeInfo, Usage};
    use crate::pod::PodInfo;

    /// A pod from its spec, with one container unless the spec has some.
    pub(crate) fn pod(spec: Value) -> PodInfo {
        named_pod("p", spec)
    }

    pub(crate) fn named_pod(name: &str, mut spec: Value) -> PodInfo {
        if spec.get("containers").is_none() {
            spec["containers"] = json!([{"name": "c", "image": "app:v1"}]);
        }
        let meta = json!({"name": name, "namespace": "default", "uid": name});
        let pod: Pod = serde_json::from_value(json!({"metadata": meta, "spec": spec})).unwrap();
        PodInfo::new(&pod)
    }

    pub(crate) fn requesting(name: &str, requests: Value) -> PodInfo {
        named_pod(
            name,
            json!({"containers": [{"name": "c", "resources": {"requests": requests}}]}),
        )
    }

    /// A node named `n` from spec and status, with some pods on it.
    pub(crate) fn node(parts: Value, pods: Vec<PodInfo>) -> NodeInfo {
        let mut parts = parts;
        parts["metadata"]["name"] = json!("n");
        let node: Node = serde_json::from_value(parts).unwrap();
        let mut usage = Usage::default();
        for pod in pods {
            usage.add(&Arc::new(pod));
        }
        NodeInfo {
            facts: NodeFacts::new(&node),
            usage,
        }
    }

    pub(crate) fn allocatable(resources: Value) -> Value {
        json!({"status": {"allocatable": resources}})
    }

    /// A filter's reasons to reject a node. Empty if the filter does not apply.
    pub(crate) fn reasons(filter: &dyn Filter, pod: &PodInfo, node: &NodeInfo) -> Vec<String> {
        let mut reasons: Vec<Reason> = Vec::new();
        if filter.applies(pod) {
            filter.filter(pod, node, &mut reasons);
        }
        reasons.iter().map(Reason::to_string).collect()
    }
}
