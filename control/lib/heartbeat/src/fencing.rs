//! Which pods need fencing, and which nodes send heartbeats.

use euston_api::owners;
use euston_api::volumes::pod_claims;
use k8s_openapi::api::core::v1::Pod;

/// On Nodes whose agents send heartbeats. The others are judged by their Leases, as Kubernetes does.
pub const HEARTBEAT_ANNOTATION: &str = "euston.dev/heartbeat";

/// Whether a pod mounts claims. Their data is a directory of its node, so nothing could run in its place elsewhere.
pub fn has_claims(pod: &Pod) -> bool {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let spec = pod.spec.as_ref();
    spec.is_some_and(|spec| !pod_claims(name, spec).is_empty())
}

/// Whether a pod needs fencing: a StatefulSet's pod is replaced under the same name, and must not
/// run twice. Pods with claims are not replaced, so they need no fencing.
pub fn requires_fencing(pod: &Pod) -> bool {
    owners::controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "StatefulSet")
        && !has_claims(pod)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn pods_of_stateful_sets_without_claims_run_once() {
        let claim = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "c"}}]);
        let files = json!([{"name": "tmp", "emptyDir": {}}]);
        for (kind, volumes, expect) in [
            ("StatefulSet", Value::Null, true),
            ("StatefulSet", files, true),
            ("StatefulSet", claim.clone(), false),
            ("ReplicaSet", Value::Null, false),
            ("ReplicaSet", claim, false),
        ] {
            let pod = json!({
                "metadata": {"name": "p", "ownerReferences": [
                    {"apiVersion": "apps/v1", "kind": kind, "name": "o", "uid": "u", "controller": true}]},
                "spec": {"containers": [], "volumes": volumes},
            });
            let pod = serde_json::from_value(pod).unwrap();
            assert_eq!(requires_fencing(&pod), expect, "{kind}");
        }
    }
}
