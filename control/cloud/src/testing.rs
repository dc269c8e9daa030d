//! Objects for tests.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::pool::{FINALIZER, NodePool};
use crate::provider::Backend;

pub(crate) fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + seconds).unwrap()
}

/// Applies a JSON merge patch (RFC 7386).
pub(crate) fn merge(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (key, value) in fields {
        match value {
            Value::Null => drop(target.as_object_mut().unwrap().remove(key)),
            value => merge(&mut target[key], value),
        }
    }
}

pub(crate) fn object<T: DeserializeOwned>(mut base: Value, patch: Value) -> T {
    merge(&mut base, &patch);
    serde_json::from_value(base).unwrap()
}

/// A pool of up to 10 nodes with this many cores.
pub(crate) fn pool(name: &str, cpu: u32, patch: Value) -> NodePool {
    let spec =
        json!({"maxSize": 10, "scaleDownDelay": "1m", "capacity": {"cpu": cpu, "memory": "64Gi"}});
    object(
        json!({"metadata": {"name": name, "uid": name, "finalizers": [FINALIZER]}, "spec": spec}),
        patch,
    )
}

/// A Ready node.
pub(crate) fn node(name: &str, cpu: u32, patch: Value) -> Node {
    let status = json!({
        "allocatable": {"cpu": cpu.to_string(), "memory": "64Gi", "pods": "100"},
        "conditions": [{"type": "Ready", "status": "True"}],
    });
    let metadata = json!({"name": name, "uid": name, "labels": {"kubernetes.io/hostname": name}});
    object(json!({"metadata": metadata, "status": status}), patch)
}

/// A replica that is ready on `node`, or pending if that is empty. The first letter of its name identifies its workload.
pub(crate) fn pod(name: &str, cpu: &str, node: &str, patch: Value) -> Pod {
    let app = &name[..1];
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "uid": app, "controller": true});
    let ready = if node.is_empty() { "False" } else { "True" };
    let base = json!({
        "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": app}, "ownerReferences": [owner]},
        "spec": {"nodeName": node, "containers": [{"name": "app", "resources": {"requests": {"cpu": cpu}}}]},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    });
    object(base, patch)
}

pub(crate) fn backend(name: &str) -> Backend {
    Backend {
        name: name.to_owned(),
        address: "192.0.2.1".to_owned(),
        provider_id: None,
    }
}
