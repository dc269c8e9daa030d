//! The unit that metrics and traces describe.

use euston_api::owners;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::sync::{Arc, LazyLock};

/// The longest name of an object or a host.
const NAME_BYTES_MAX: usize = 253;

/// Seeded randomly, so that colliding names cannot be chosen.
pub(crate) static HASHER: LazyLock<ahash::RandomState> = LazyLock::new(ahash::RandomState::new);

/// The top-level owner of a pod, or an endpoint outside the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Workload {
    /// `NAMESPACE/KIND/NAME`, in one allocation because every pod has a copy.
    pub(crate) text: Arc<str>,
    /// Identifies its series.
    pub(crate) key: u64,
}

impl Workload {
    pub(crate) fn new(namespace: &str, kind: &str, name: &str) -> Self {
        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        let text: Arc<str> = [namespace, kind, name].join("/").into();
        let key = HASHER.hash_one(&*text);
        Self { text, key }
    }

    /// `None` if the kind or name could not be an object's. Owner references may contain any text.
    pub(crate) fn checked(namespace: &str, kind: &str, name: &str) -> Option<Self> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte);
        let is_name =
            |text: &str| (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed);
        (is_name(kind) && is_name(name)).then(|| Self::new(namespace, kind, name))
    }

    /// The workload of a pod, found without API calls.
    pub fn of_pod(pod: &ObjectMeta) -> Self {
        let namespace = pod.namespace.as_deref().unwrap_or_default();
        let owned = owners::controller_of(pod).and_then(|owner| {
            let labels = pod.labels.as_ref();
            let hash = labels.and_then(|labels| labels.get("pod-template-hash"));
            let deployment = hash.and_then(|hash| owner.name.strip_suffix(hash)?.strip_suffix('-'));
            match deployment.filter(|_| owner.kind == "ReplicaSet") {
                Some(name) => Self::checked(namespace, "Deployment", name),
                None => Self::checked(namespace, &owner.kind, &owner.name),
            }
        });
        owned.unwrap_or_else(|| Self::new(namespace, "Pod", pod.name.as_deref().unwrap_or("")))
    }

    /// The Deployment that the value of a Service's `euston.dev/scaled-by` names. A Knative revision's autoscaler has the name
    /// of its Deployment.
    pub(crate) fn of_scaler(namespace: &str, scaled_by: &str) -> Option<Self> {
        match scaled_by.split_once('/')? {
            ("deployment" | "horizontalpodautoscaler", name) => {
                Self::checked(namespace, "Deployment", name)
            }
            _ => None,
        }
    }

    /// Namespace, kind and name. The namespace is empty for the kinds `External` and `Overflow`.
    pub fn parts(&self) -> [&str; 3] {
        let mut parts = self.text.splitn(3, '/');
        [(); 3].map(|()| parts.next().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_workload_is_the_top_level_owner() {
        for (kind, name, controller, expect) in [
            ("ReplicaSet", "web-abc", true, ["Deployment", "web"]),
            ("ReplicaSet", "webabc", true, ["ReplicaSet", "webabc"]),
            ("StatefulSet", "db-abc", true, ["StatefulSet", "db-abc"]),
            ("ReplicaSet", "web-abc", false, ["Pod", "p"]),
            ("Job", "a,b=c\n", true, ["Pod", "p"]),
        ] {
            let pod = json!({"namespace": "shop", "name": "p", "labels": {"pod-template-hash": "abc"},
                "ownerReferences": [{"apiVersion": "v1", "uid": "u", "kind": kind, "name": name, "controller": controller}]});
            let workload = Workload::of_pod(&serde_json::from_value(pod).unwrap());
            assert_eq!(workload.parts(), ["shop", expect[0], expect[1]]);
        }
    }
}
