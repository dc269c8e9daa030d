//! Extended resources, which an operator adds to the capacity in a Node's status
//! (<https://kubernetes.io/docs/tasks/administer-cluster/extended-resource-node/>).

use k8s_openapi::api::core::v1::Node;
use serde_json::{Map, Value, json};

/// The status patch that makes the allocatable extended resources equal to the capacity, as the kubelet does.
/// `None` if they are equal.
pub(crate) fn allocatable_patch(node: &Node) -> Option<Value> {
    let status = node.status.as_ref()?;
    let (capacity, allocatable) = (status.capacity.as_ref()?, status.allocatable.as_ref()?);
    let names = capacity.keys().chain(allocatable.keys());
    let changes: Map<String, Value> = names
        .filter(|name| name.contains('/') && capacity.get(*name) != allocatable.get(*name))
        .map(|name| (name.clone(), json!(capacity.get(name))))
        .collect();
    (!changes.is_empty()).then(|| json!({"status": {"allocatable": changes}}))
}
