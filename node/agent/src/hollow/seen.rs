//! The fields of a pod that hollow nodes read. Decoding a hundred thousand whole pods would
//! dominate their work.

use std::borrow::Cow;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use serde::Deserialize;

#[derive(Clone, Debug, Deserialize)]
pub(super) struct SeenPod {
    pub(super) metadata: ObjectMeta,
    #[serde(default)]
    pub(super) spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Spec {
    node_name: String,
    pub(super) containers: Vec<Container>,
    pub(super) init_containers: Vec<Container>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Container {
    pub(super) name: String,
    pub(super) image: String,
    /// `Always` makes an init container a sidecar.
    pub(super) restart_policy: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
    conditions: Vec<Condition>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Condition {
    #[serde(rename = "type")]
    type_: String,
    status: String,
}

impl SeenPod {
    /// The node that it is bound to.
    pub(super) fn node(&self) -> &str {
        &self.spec.node_name
    }

    /// Whether its node has to act on it.
    pub(super) fn needs_care(&self) -> bool {
        let ready = || {
            let mut conditions = self.status.conditions.iter();
            conditions.any(|c| c.type_ == "Ready" && c.status == "True")
        };
        let over = matches!(&*self.status.phase, "Succeeded" | "Failed");
        self.metadata.deletion_timestamp.is_some() || !over && !ready()
    }
}

/// Drops the fields that are no longer needed. For most pods, only the node remains.
pub(super) fn trim(pod: &mut SeenPod) {
    let meta = &mut pod.metadata;
    meta.labels = None;
    meta.annotations = None;
    meta.owner_references = None;
    meta.finalizers = None;
    meta.generate_name = None;
    if !pod.needs_care() {
        pod.spec.containers = Vec::new();
        pod.spec.init_containers = Vec::new();
    }
}

impl Resource for SeenPod {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind(_: &()) -> Cow<'_, str> {
        "Pod".into()
    }

    fn group(_: &()) -> Cow<'_, str> {
        "".into()
    }

    fn version(_: &()) -> Cow<'_, str> {
        "v1".into()
    }

    fn plural(_: &()) -> Cow<'_, str> {
        "pods".into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_pod_needs_care_until_it_is_ready_and_when_it_is_to_go() {
        let ready = json!([{"type": "Ready", "status": "True"}]);
        let unready = json!([{"type": "Ready", "status": "False"}, {"type": "Initialized", "status": "True"}]);
        let going = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        for (metadata, status, expect) in [
            (json!({}), json!({}), true),
            (json!({}), json!({"phase": "Pending"}), true),
            (
                json!({}),
                json!({"phase": "Running", "conditions": ready}),
                false,
            ),
            (
                json!({}),
                json!({"phase": "Running", "conditions": unready}),
                true,
            ),
            (json!({}), json!({"phase": "Succeeded"}), false),
            (
                going.clone(),
                json!({"phase": "Running", "conditions": ready}),
                true,
            ),
            (going, json!({"phase": "Failed"}), true),
        ] {
            let case = format!("{metadata} {status}");
            let value: Value = json!({"metadata": metadata, "status": status,
                "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}});
            let mut pod: SeenPod = serde_json::from_value(value).unwrap();
            assert_eq!(pod.needs_care(), expect, "{case}");
            trim(&mut pod);
            assert_eq!(pod.needs_care(), expect, "{case}");
            assert_eq!(pod.spec.containers.is_empty(), !expect, "{case}");
            assert_eq!(pod.node(), "n");
        }
    }
}
