//! How a node announces that its agent stops.

use k8s_openapi::api::core::v1::Node;

use crate::HEARTBEAT_ANNOTATION;

/// The message of the `Ready` condition that an agent writes before it stops. The kubelet uses the same.
pub const SHUTTING_DOWN: &str = "node is shutting down";

/// Whether the node's agent announced its stop and has not reported since. Such a node is silent, but not lost.
pub fn announced_stop(node: &Node) -> bool {
    let annotations = node.metadata.annotations.as_ref();
    let mut conditions = node
        .status
        .iter()
        .flat_map(|s| s.conditions.iter().flatten());
    annotations.is_some_and(|all| all.contains_key(HEARTBEAT_ANNOTATION))
        && conditions.any(|c| {
            c.type_ == "Ready" && c.status == "False" && c.message.as_deref() == Some(SHUTTING_DOWN)
        })
}
