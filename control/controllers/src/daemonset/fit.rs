//! Decides which nodes run a DaemonSet's pod, and builds the pod for a node. Does no I/O.
//!
//! Uses the same predicates as the scheduler, which places the pods.

use euston_api::labels::{
    CONTROLLER_REVISION_HASH, TAINT_DISK_PRESSURE, TAINT_MEMORY_PRESSURE,
    TAINT_NETWORK_UNAVAILABLE, TAINT_NOT_READY, TAINT_PID_PRESSURE, TAINT_UNREACHABLE,
    TAINT_UNSCHEDULABLE,
};
use euston_api::placement::{NodeTerms, is_tolerated};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, Toleration,
};

use crate::{podcontrol, pods};

const NAME_FIELD: &str = "metadata.name";
/// The annotation in which the API server counts a DaemonSet's template changes.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// Whether a node should run a DaemonSet's pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    /// The node must run a pod.
    Runs,
    /// No pod is created, but an existing one stays. The node was tainted after it started.
    Keeps,
    /// The node must not run a pod.
    Refuses,
}

/// A DaemonSet's node requirements, parsed once for all nodes.
pub(super) struct Demands {
    terms: NodeTerms,
    tolerations: Vec<Toleration>,
    node_name: Option<String>,
}

impl Demands {
    pub(super) fn of(set: &DaemonSet) -> Self {
        let none = PodSpec::default();
        let spec = set.spec.template.spec.as_ref().unwrap_or(&none);
        Self {
            terms: NodeTerms::of_pod(spec),
            tolerations: tolerations(spec),
            node_name: spec.node_name.clone().filter(|name| !name.is_empty()),
        }
    }

    pub(super) fn on(&self, node: &Node) -> Fit {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let none = std::collections::BTreeMap::new();
        let labels = node.metadata.labels.as_ref().unwrap_or(&none);
        if self.node_name.as_deref().is_some_and(|only| only != name)
            || !self.terms.matches(name, labels)
        {
            return Fit::Refuses;
        }
        let taints = node.spec.iter().flat_map(|s| s.taints.iter().flatten());
        let mut fit = Fit::Runs;
        for taint in taints.filter(|taint| !is_tolerated(taint, &self.tolerations)) {
            match taint.effect.as_str() {
                "NoExecute" => return Fit::Refuses,
                "NoSchedule" => fit = Fit::Keeps,
                _ => {}
            }
        }
        fit
    }
}

/// The template's tolerations, plus those that keep every daemon pod on an unhealthy node. See
/// <https://kubernetes.io/docs/concepts/workloads/controllers/daemonset/#taints-and-tolerations>.
fn tolerations(spec: &PodSpec) -> Vec<Toleration> {
    let network = (spec.host_network == Some(true)).then_some(TAINT_NETWORK_UNAVAILABLE);
    let always = [
        (TAINT_NOT_READY, "NoExecute"),
        (TAINT_UNREACHABLE, "NoExecute"),
        (TAINT_DISK_PRESSURE, "NoSchedule"),
        (TAINT_MEMORY_PRESSURE, "NoSchedule"),
        (TAINT_PID_PRESSURE, "NoSchedule"),
        (TAINT_UNSCHEDULABLE, "NoSchedule"),
    ];
    let mut all = spec.tolerations.clone().unwrap_or_default();
    for (key, effect) in always
        .into_iter()
        .chain(network.map(|key| (key, "NoSchedule")))
    {
        let toleration = Toleration {
            key: Some(key.to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some(effect.to_owned()),
            ..Toleration::default()
        };
        // Replace an equal toleration, whose `tolerationSeconds` would get the pod evicted.
        all.retain(|other| {
            (&other.key, &other.operator, &other.effect)
                != (&toleration.key, &toleration.operator, &toleration.effect)
        });
        all.push(toleration);
    }
    all
}

/// The pod for a node, made from the set's present template, whose revision has `hash`.
pub(super) fn pod(set: &DaemonSet, node: &str, hash: &str) -> Pod {
    let mut pod = podcontrol::pod(set, set.spec.template.clone());
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(CONTROLLER_REVISION_HASH.to_owned(), hash.to_owned());
    let annotations = set.metadata.annotations.as_ref();
    if let Some(generation) = annotations.and_then(|all| all.get(TEMPLATE_GENERATION)) {
        labels.insert("pod-template-generation".to_owned(), generation.clone());
    }
    let spec = pod.spec.get_or_insert_default();
    spec.tolerations = Some(tolerations(spec));
    // The node is already known to match, so replace the required affinity with its name.
    let this = NodeSelectorTerm {
        match_expressions: None,
        match_fields: Some(vec![NodeSelectorRequirement {
            key: NAME_FIELD.to_owned(),
            operator: "In".to_owned(),
            values: Some(vec![node.to_owned()]),
        }]),
    };
    spec.affinity
        .get_or_insert_default()
        .node_affinity
        .get_or_insert_default()
        .required_during_scheduling_ignored_during_execution = Some(NodeSelector {
        node_selector_terms: vec![this],
    });
    pod
}

/// The node that a daemon pod is bound to, or that its affinity names.
pub(super) fn node_of(pod: &Pod) -> Option<&str> {
    if let Some(name) = pods::node_name(pod) {
        return Some(name);
    }
    let affinity = pod
        .spec
        .as_ref()?
        .affinity
        .as_ref()?
        .node_affinity
        .as_ref()?;
    let required = affinity
        .required_during_scheduling_ignored_during_execution
        .as_ref()?;
    let mut fields = required
        .node_selector_terms
        .iter()
        .flat_map(|term| term.match_fields.iter().flatten());
    let name = fields.find(|field| field.key == NAME_FIELD && field.operator == "In")?;
    name.values.as_ref()?.first().map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::super::testing::set;
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn nodes_fit_by_name_labels_and_taints() {
        let taint = |key: &str, effect: &str| json!([{"key": key, "effect": effect}]);
        let zone = |zone: &str| {
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
                "nodeSelectorTerms": [{"matchExpressions": [{"key": "zone", "operator": "In", "values": [zone]}]}]}}}})
        };
        // (pod spec, taints, expected fit of node n1 in zone a)
        let cases: Vec<(Value, Value, Fit)> = vec![
            (json!({}), json!([]), Fit::Runs),
            (json!({"nodeSelector": {"zone": "a"}}), json!([]), Fit::Runs),
            (
                json!({"nodeSelector": {"zone": "b"}}),
                json!([]),
                Fit::Refuses,
            ),
            (json!({"nodeName": "n1"}), json!([]), Fit::Runs),
            (json!({"nodeName": "n2"}), json!([]), Fit::Refuses),
            (zone("a"), json!([]), Fit::Runs),
            (zone("b"), json!([]), Fit::Refuses),
            (json!({}), taint("x", "NoSchedule"), Fit::Keeps),
            (json!({}), taint("x", "NoExecute"), Fit::Refuses),
            (json!({}), taint("x", "PreferNoSchedule"), Fit::Runs),
            (
                json!({"tolerations": [{"operator": "Exists"}]}),
                taint("x", "NoExecute"),
                Fit::Runs,
            ),
            (
                json!({"tolerations": [{"key": "x", "operator": "Exists", "effect": "NoSchedule"}]}),
                taint("x", "NoExecute"),
                Fit::Refuses,
            ),
            (
                json!({}),
                taint(TAINT_UNSCHEDULABLE, "NoSchedule"),
                Fit::Runs,
            ),
            (json!({}), taint(TAINT_NOT_READY, "NoExecute"), Fit::Runs),
            (json!({}), taint(TAINT_UNREACHABLE, "NoExecute"), Fit::Runs),
            (
                json!({}),
                taint(TAINT_DISK_PRESSURE, "NoSchedule"),
                Fit::Runs,
            ),
            (
                json!({}),
                taint(TAINT_MEMORY_PRESSURE, "NoSchedule"),
                Fit::Runs,
            ),
            (
                json!({}),
                taint(TAINT_PID_PRESSURE, "NoSchedule"),
                Fit::Runs,
            ),
            (
                json!({}),
                taint(TAINT_NETWORK_UNAVAILABLE, "NoSchedule"),
                Fit::Keeps,
            ),
            (
                json!({"hostNetwork": true}),
                taint(TAINT_NETWORK_UNAVAILABLE, "NoSchedule"),
                Fit::Runs,
            ),
        ];
        for (spec, taints, expect) in cases {
            let node = serde_json::from_value(json!({
                "metadata": {"name": "n1", "labels": {"zone": "a"}}, "spec": {"taints": taints},
            }))
            .unwrap();
            let demands = Demands::of(&set(json!({}), spec.clone()));
            assert_eq!(demands.on(&node), expect, "{spec} {taints}");
        }
    }

    #[test]
    fn a_pod_is_meant_for_one_node() {
        let template = json!({
            "tolerations": [{"key": TAINT_NOT_READY, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5}],
            "affinity": {"nodeAffinity": {
                "preferredDuringSchedulingIgnoredDuringExecution": [],
                "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": "Exists"}]}]},
            }},
        });
        let mut pod = pod(&set(json!({}), template), "n7", "abc");
        assert_eq!(node_of(&pod), Some("n7"));
        assert_eq!(
            pod.metadata.labels.as_ref().unwrap()[CONTROLLER_REVISION_HASH],
            "abc"
        );
        let spec = pod.spec.as_mut().unwrap();
        let tolerations = spec.tolerations.as_ref().unwrap();
        assert_eq!(tolerations.len(), 6);
        assert!(tolerations.iter().all(|t| t.toleration_seconds.is_none()));
        let terms = NodeTerms::of_pod(spec);
        assert_eq!(terms.names(), Some(vec!["n7"]));
        spec.node_name = Some("n8".into());
        assert_eq!(node_of(&pod), Some("n8"));
        assert_eq!(node_of(&Pod::default()), None);
    }
}
