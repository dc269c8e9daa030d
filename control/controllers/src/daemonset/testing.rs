//! DaemonSet fixtures.

use k8s_openapi::api::apps::v1::DaemonSet;
use serde_json::{Value, json};

/// A DaemonSet named `log`. `spec` overrides fields of its spec, and `pod` fields of its pod spec.
pub(super) fn set(spec: Value, pod: Value) -> DaemonSet {
    let mut set = json!({
        "metadata": {"name": "log", "namespace": "ns", "uid": "set", "generation": 3},
        "spec": {
            "selector": {"matchLabels": {"app": "log"}},
            "template": {"metadata": {"labels": {"app": "log"}}, "spec": {"containers": [{"name": "c", "image": "log:v1"}]}},
        },
    });
    for (field, value) in spec.as_object().into_iter().flatten() {
        set["spec"][field] = value.clone();
    }
    for (field, value) in pod.as_object().into_iter().flatten() {
        set["spec"]["template"]["spec"][field] = value.clone();
    }
    serde_json::from_value(set).unwrap()
}
