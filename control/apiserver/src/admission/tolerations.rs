//! DefaultTolerationSeconds: how long a pod stays on a node that is not ready or unreachable.
//! Follows <https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/>.

use euston_api::labels::{TAINT_NOT_READY, TAINT_UNREACHABLE};
use euston_api::owners::controller_of;
use euston_model::error::Result;
use euston_model::kind::Part;
use euston_model::object::AnyObject;
use k8s_openapi::api::core::v1::{Pod, PodSpec, Toleration};

use super::plugin::{Plugin, Request};

/// Kubernetes' default for both taints.
const SECONDS: i64 = 300;
/// Controllers whose pods are replaced without loss. Their pods do not wait for an unreachable node. Evicting any other pod
/// destroys it or counts as a failure of its Job.
const REPLICATING: [&str; 3] = ["ReplicaSet", "ReplicationController", "StatefulSet"];

/// Adds the two default tolerations to pods. This also applies to updates, whose manifests may omit
/// them.
pub struct DefaultTolerations;

impl Plugin for DefaultTolerations {
    fn mutate(&self, request: &Request<'_>, object: &mut dyn AnyObject) -> Result<()> {
        if let Some(pod) = object.as_any_mut().downcast_mut::<Pod>()
            && request.part == Part::Main
        {
            let owner = controller_of(&pod.metadata);
            let is_replica = owner.is_some_and(|owner| REPLICATING.contains(&owner.kind.as_str()));
            tolerate_short_absence(pod.spec.get_or_insert_default(), is_replica);
        }
        Ok(())
    }
}

/// Adds a toleration for each of the two taints that the pod does not already tolerate.
fn tolerate_short_absence(spec: &mut PodSpec, is_replica: bool) {
    let unreachable = if is_replica { 0 } else { SECONDS };
    for (taint, seconds) in [(TAINT_NOT_READY, SECONDS), (TAINT_UNREACHABLE, unreachable)] {
        let tolerations = spec.tolerations.get_or_insert_default();
        let tolerates = |t: &Toleration| {
            let key = t.key.as_deref().unwrap_or_default();
            let effect = t.effect.as_deref().unwrap_or_default();
            (key == taint || key.is_empty()) && (effect == "NoExecute" || effect.is_empty())
        };
        if !tolerations.iter().any(tolerates) {
            tolerations.push(Toleration {
                key: Some(taint.to_owned()),
                operator: Some("Exists".to_owned()),
                effect: Some("NoExecute".to_owned()),
                toleration_seconds: Some(seconds),
                value: None,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::admitted;
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_replicas_leave_an_unreachable_node_immediately() {
        for (kind, seconds) in [
            ("ReplicaSet", 0),
            ("StatefulSet", 0),
            ("Job", 300),
            ("Kafka", 300),
        ] {
            let owner = json!({"apiVersion": "v1", "kind": kind, "name": "o", "uid": "u", "controller": true});
            let pod = json!({"metadata": {"ownerReferences": [owner]}, "spec": {}});
            let made = admitted::<Pod>(&DefaultTolerations, "", "pods", &pod).unwrap();
            let toleration = &made["spec"]["tolerations"][1];
            assert_eq!(toleration["key"], TAINT_UNREACHABLE);
            assert_eq!(toleration["tolerationSeconds"], seconds, "{kind}");
        }
    }

    #[test]
    fn an_absence_is_tolerated_unless_the_pod_says_otherwise() {
        let check = |tolerations: Value, expected: &[&str]| {
            let pod = json!({"spec": {"tolerations": tolerations}});
            let made = admitted::<Pod>(&DefaultTolerations, "", "pods", &pod).unwrap();
            let shown: Vec<String> = made["spec"]["tolerations"]
                .as_array()
                .unwrap()
                .iter()
                .map(|t| {
                    format!(
                        "{}:{}",
                        t["key"].as_str().unwrap_or("*"),
                        t["tolerationSeconds"]
                    )
                })
                .collect();
            assert_eq!(shown, expected, "{pod}");
        };
        let (not_ready, unreachable) = (
            "node.kubernetes.io/not-ready:300",
            "node.kubernetes.io/unreachable:300",
        );
        check(Value::Null, &[not_ready, unreachable]);
        check(
            json!([{"key": TAINT_NOT_READY, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 10}]),
            &["node.kubernetes.io/not-ready:10", unreachable],
        );
        check(json!([{"operator": "Exists"}]), &["*:null"]);
        check(
            json!([{"key": TAINT_UNREACHABLE, "operator": "Exists", "effect": "NoSchedule"}]),
            &[
                "node.kubernetes.io/unreachable:null",
                not_ready,
                unreachable,
            ],
        );
    }
}
