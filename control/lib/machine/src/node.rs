//! Waits for a node to become Ready.

use std::time::Duration;

use anyhow::{Context, bail};
use futures::TryStreamExt;
use k8s_openapi::api::core::v1::Node;
use kube::Client;

use crate::{describe, object_watch};

/// The time limit from the start of an agent until its node is Ready. That normally takes well
/// under a second; the limit allows for busy or slow machines.
const NODE_READY: Duration = Duration::from_secs(60);
/// The delay before a retry after the watch of the node has failed.
const RETRY: Duration = Duration::from_secs(1);

/// Waits until a node is registered and Ready, however long the control plane is unavailable.
pub async fn ready_eventually(client: &Client, name: &str) {
    while let Err(error) = ready_soon(client, name).await {
        tracing::warn!("still trying: {}", describe::sentence(&error));
        tokio::time::sleep(RETRY).await;
    }
}

/// Waits until a node is registered and Ready.
///
/// # Errors
/// When that takes longer than a minute, or it cannot be watched.
pub async fn ready_soon(client: &Client, name: &str) -> anyhow::Result<()> {
    tokio::time::timeout(NODE_READY, ready(client, name))
        .await
        .with_context(|| {
            format!(
                "the node {name} did not become Ready within {NODE_READY:?}; run again with -v to see why"
            )
        })?
}

/// Waits until a node is registered and Ready.
///
/// # Errors
/// When the watch of the node fails.
pub async fn ready(client: &Client, name: &str) -> anyhow::Result<()> {
    let mut states = object_watch::states::<Node>(client, None, name);
    let failed = || format!("cannot watch the node {name}");
    while let Some(node) = states.try_next().await.with_context(failed)? {
        if node.as_ref().is_some_and(is_ready) {
            return Ok(());
        }
    }
    bail!(failed())
}

fn is_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|s| s.conditions.as_ref());
    let taints = node.spec.as_ref().and_then(|s| s.taints.as_ref());
    conditions
        .into_iter()
        .flatten()
        .any(|c| c.type_ == "Ready" && c.status == "True")
        && !taints
            .into_iter()
            .flatten()
            .any(|t| t.key == euston_api::labels::TAINT_NOT_READY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_node_is_ready_when_pods_can_go_there() {
        let not_ready = json!([{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}]);
        for (status, taints, expect) in [
            (json!({}), json!([]), false),
            (
                json!({"conditions": [{"type": "Ready", "status": "False"}]}),
                json!([]),
                false,
            ),
            (
                json!({"conditions": [{"type": "Ready", "status": "True"}]}),
                json!([]),
                true,
            ),
            (
                json!({"conditions": [{"type": "Ready", "status": "True"}]}),
                not_ready,
                false,
            ),
        ] {
            let node: Node =
                serde_json::from_value(json!({"spec": {"taints": taints}, "status": status}))
                    .unwrap();
            assert_eq!(is_ready(&node), expect, "{status}");
        }
    }
}
