//! Marks a node as not ready while its heartbeats arrive but its Lease is not renewed.
//!
//! Heartbeats have their own connection and thread, so they do not show that the node can use the API. A node that cannot
//! write cannot report that either. Its pods stay in the endpoints.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::labels::NAMESPACE_NODE_LEASE;
use euston_api::time::whole_seconds;
use euston_client::{Api, revision_of};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::lifecycle::{is_ready, ready};
use super::monitor::beats;
use crate::Shared;

const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The duration of a Lease, which is renewed every 10 s.
const GRACE: Duration = Duration::from_secs(40);
const REASON: &str = "LeaseNotRenewed";

/// How long a Lease has not changed. It counts checks, so the time in which this server was paused or had no quorum is left out.
#[derive(Default)]
struct Staleness {
    revision: Option<u64>,
    checks: u32,
}

impl Staleness {
    /// The new value of the node's Ready condition, if it changes. `grace` is `None` unless its heartbeats arrive.
    fn check(&mut self, node: &Node, lease: Option<u64>, grace: Option<Duration>) -> Option<bool> {
        let is_stale = std::mem::replace(&mut self.revision, lease) == lease;
        let checks = std::mem::take(&mut self.checks) + 1;
        let grace = grace?;
        if ready(node)?.reason.as_deref() == Some(REASON) {
            // Leases and Nodes are in one store, so their revisions are comparable.
            return (lease > revision_of(&node.metadata)).then_some(true);
        }
        if is_stale && is_ready(node) {
            // The count starts again: if this write fails too, as with a full store, the node is not at fault.
            if CHECK_EVERY * checks >= grace {
                return Some(false);
            }
            self.checks = checks;
        }
        None
    }
}

pub(super) async fn run(shared: Arc<Shared>) {
    let Some(heartbeats) = &shared.options.heartbeats else {
        return;
    };
    let mut known = HashMap::<String, Staleness>::new();
    let checks = async {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let (mut previous, mut writes) = (std::mem::take(&mut known), Vec::new());
            let is_doubtful = heartbeats.is_doubtful();
            for node in shared
                .informers
                .nodes
                .list()
                .into_iter()
                .filter(|node| beats(node))
            {
                let name = node.metadata.name.clone().unwrap_or_default();
                let lease = shared.informers.leases.get(NAMESPACE_NODE_LEASE, &name);
                let lease = lease.and_then(|lease| revision_of(&lease.metadata));
                let is_heard = !is_doubtful && heartbeats.is_silent(&name) == Some(false);
                // With a long `--node-loss-timeout`, a partitioned node is not yet silent.
                let grace =
                    is_heard.then(|| GRACE + heartbeats.fencing_delay(&name).unwrap_or_default());
                let mut staleness = previous.remove(&name).unwrap_or_default();
                if let Some(is_ready) = staleness.check(&node, lease, grace) {
                    writes.push(write(&shared, node, is_ready));
                }
                known.insert(name, staleness);
            }
            futures::future::join_all(writes).await;
        }
    };
    shared.shutdown.run_until_cancelled(checks).await;
}

async fn write(shared: &Shared, node: Arc<Node>, is_ready: bool) {
    let (status, reason, message) = match is_ready {
        true => ("True", "KubeletReady", "kubelet is posting ready status"),
        false => (
            "False",
            REASON,
            "the node sends heartbeats, but cannot write to the API",
        ),
    };
    let patch = Patch::Strategic(json!({
        "metadata": {"resourceVersion": node.metadata.resource_version},
        "status": {"conditions": [{
            "type": "Ready", "status": status, "reason": reason, "message": message,
            "lastTransitionTime": whole_seconds(crate::clock::Clock.now()),
        }]},
    }));
    let (api, name) = (
        Api::<Node>::all(shared.client.clone()),
        node.metadata.name.as_deref().unwrap_or_default(),
    );
    if let Err(error) = api
        .patch_status(name, &PatchParams::default(), &patch)
        .await
    {
        tracing::warn!(node = name, %error, "cannot update the node's Ready condition");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(status: &str, reason: &str) -> Node {
        let conditions = json!([{"type": "Ready", "status": status, "reason": reason}]);
        serde_json::from_value(
            json!({"metadata": {"resourceVersion": "50"}, "status": {"conditions": conditions}}),
        )
        .unwrap()
    }

    #[test]
    fn a_node_is_not_ready_only_while_it_is_heard_and_does_not_write() {
        let (ready, mut staleness) = (node("True", "KubeletReady"), Staleness::default());
        for check in 0..100 {
            assert_eq!(staleness.check(&ready, Some(check / 4), Some(GRACE)), None);
        }
        // Without a quorum, no heartbeat counts.
        assert!((0..100).all(|_| staleness.check(&ready, Some(30), None).is_none()));
        let marked =
            (1..100).find(|_| staleness.check(&ready, Some(30), Some(GRACE)) == Some(false));
        assert_eq!(marked, Some(8));
        // A new leader waits for a renewal, and leaves the node's own reasons alone.
        let check = |reason, lease| {
            Staleness::default().check(&node("False", reason), Some(lease), Some(GRACE))
        };
        assert_eq!(check(REASON, 30), None);
        assert_eq!(check(REASON, 51), Some(true));
        assert_eq!(check("KubeletNotReady", 51), None);
    }
}
