//! Applies a profile's default topology spread constraints to pods that have none.

use std::borrow::Cow;

use euston_api::labels::{CONTROLLER_REVISION_HASH, POD_INDEX, STATEFUL_SET_POD_NAME};
use euston_api::owners::controller_of;
use k8s_openapi::api::core::v1::{Pod, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

/// Owner kinds whose pods are interchangeable replicas. Other pods cannot be grouped.
const OWNERS: [&str; 3] = ["ReplicaSet", "ReplicationController", "StatefulSet"];
/// Labels that differ between replicas of one owner.
const OWN: [&str; 3] = [CONTROLLER_REVISION_HASH, POD_INDEX, STATEFUL_SET_POD_NAME];

/// Adds `constraints` to a replica that has none, with a selector for the replicas of its owner.
///
/// Kubernetes counts the pods selected by the pod's owner and Services. Every label that those
/// select on comes from the pod template, so the pod's own labels are used here.
pub(crate) fn spread<'a>(
    pod: Cow<'a, Pod>,
    constraints: &[TopologySpreadConstraint],
) -> Cow<'a, Pod> {
    let owner = controller_of(&pod.metadata);
    let is_replica = owner.is_some_and(|owner| OWNERS.contains(&&*owner.kind));
    let spec = pod.spec.as_ref();
    let own = spec.and_then(|spec| spec.topology_spread_constraints.as_ref());
    if constraints.is_empty() || !is_replica || own.is_some_and(|own| !own.is_empty()) {
        return pod;
    }
    let mut labels = pod.metadata.labels.clone().unwrap_or_default();
    labels.retain(|label, _| !OWN.contains(&&**label));
    if labels.is_empty() {
        return pod;
    }
    let selector = LabelSelector {
        match_labels: Some(labels),
        ..LabelSelector::default()
    };
    let constraints = constraints.iter().map(|one| TopologySpreadConstraint {
        label_selector: Some(selector.clone()),
        ..one.clone()
    });
    let mut pod = pod.into_owned();
    let spec = pod.spec.get_or_insert_default();
    spec.topology_spread_constraints = Some(constraints.collect());
    Cow::Owned(pod)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn replicas_without_constraints_get_those_of_their_profile() {
        let constraint = |more: Value| {
            let mut constraint =
                json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"});
            constraint["labelSelector"] = more;
            constraint
        };
        let defaults: Vec<TopologySpreadConstraint> =
            serde_json::from_value(json!([constraint(Value::Null)])).unwrap();
        let of_web = constraint(json!({"matchLabels": {"app": "web"}}));
        let own = json!([constraint(json!({}))]);
        for (kind, labels, before, expect) in [
            (
                "ReplicaSet",
                json!({"app": "web"}),
                json!([]),
                json!([of_web]),
            ),
            (
                "StatefulSet",
                json!({"app": "web", POD_INDEX: "0", STATEFUL_SET_POD_NAME: "a-0", CONTROLLER_REVISION_HASH: "a-1"}),
                Value::Null,
                json!([of_web]),
            ),
            ("ReplicaSet", json!({"app": "web"}), own.clone(), own),
            ("ReplicaSet", json!({}), Value::Null, Value::Null),
            ("Job", json!({"app": "web"}), Value::Null, Value::Null),
        ] {
            let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": "a", "uid": "u", "controller": true});
            let pod: Pod = serde_json::from_value(json!({
                "metadata": {"labels": labels, "ownerReferences": [owner]},
                "spec": {"containers": [], "topologySpreadConstraints": before},
            }))
            .unwrap();
            assert_eq!(*spread(Cow::Borrowed(&pod), &[]), pod, "{kind}");
            let pod = serde_json::to_value(&*spread(Cow::Borrowed(&pod), &defaults)).unwrap();
            let found = &pod["spec"]["topologySpreadConstraints"];
            assert_eq!(*found, expect, "{kind} {labels}");
        }
    }
}
