//! Force-deletes StatefulSet pods on lost nodes. Their names cannot be reused until they are gone,
//! and no agent will confirm that. They are deleted once the node is certain to have stopped them.
//!
//! The order matters: read the pod, find its node fenced, confirm that this server is the leader,
//! and delete the pod with a precondition on the version read. A node that returns in between
//! writes to the pod before resuming it, which makes the deletion fail.

use std::sync::Arc;
use std::time::Duration;

use euston_client::{Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, reference};
use euston_heartbeat::{Fence, HeartbeatService, requires_fencing};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Preconditions};

use super::fencing_delay::recorded;
use super::lifecycle::is_ready;
use super::monitor::beats;
use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::informers::BY_NODE;
use crate::pods;
use crate::run::{Reconcile, run_controller};

/// Pods removed at once.
const WORKERS: usize = 16;
/// The retry delay if leadership could not be confirmed, or if the leader does not know yet whether
/// the node is alive.
const ASK_AGAIN: Duration = Duration::from_millis(500);

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    heartbeats: HeartbeatService,
}

pub(super) async fn run(shared: Arc<Shared>) {
    let Some(heartbeats) = shared.options.heartbeats.clone() else {
        return;
    };
    let waits = |pod: &Pod| pods::is_terminating(pod) && requires_fencing(pod);
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.pods.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(pod) = delta.new.filter(|pod| waits(pod)) {
                queue.add(ObjectKey::of(&pod.metadata));
            }
        }
    });
    shared.informers.nodes.on_change({
        let queue = queue.clone();
        let pods = shared.informers.pods.clone();
        move |delta| {
            let Some(node) = delta.new.filter(|node| !is_ready(node)) else {
                return;
            };
            if delta.old.is_some_and(|old| is_ready(old)) {
                let name = node.metadata.name.as_deref().unwrap_or_default();
                for pod in pods.by_index(BY_NODE, name) {
                    if waits(&pod) {
                        queue.add(ObjectKey::of(&pod.metadata));
                    }
                }
            }
        }
    });
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), "node-controller", None),
        heartbeats,
        shared: shared.clone(),
    };
    run_controller("fenced-pods", queue, WORKERS, &shared, controller).await;
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let Some(pod) = self.shared.informers.pods.get_key(key) else {
            return Ok(Next::Done);
        };
        let Some(node) = pods::node_name(&pod) else {
            return Ok(Next::Done);
        };
        if !(pods::is_terminating(&pod) && requires_fencing(&pod)) {
            return Ok(Next::Done);
        }
        // Its agent never suspends it, so only that agent can confirm that it has stopped.
        let Some(delay) = recorded(&pod).limit() else {
            return Ok(Next::Done);
        };
        if self.heartbeats.is_silent(node) != Some(true) {
            // An earlier leader may have marked the node as not ready. When this leader finds it
            // silent, the Node object will not change, so poll.
            let informer = &self.shared.informers.nodes;
            let is_ailing = informer
                .get("", node)
                .is_some_and(|node| beats(&node) && !is_ready(&node));
            return Ok(match is_ailing {
                true => Next::After(ASK_AGAIN),
                false => Next::Done,
            });
        }
        match self.heartbeats.fence_with_delay(node, delay).await {
            Fence::In(left) => return Ok(Next::After(left + Duration::from_millis(1))),
            Fence::Unknown => return Ok(Next::After(ASK_AGAIN)),
            Fence::Certain => {}
        }
        let preconditions = Preconditions {
            uid: pod.metadata.uid.clone(),
            resource_version: pod.metadata.resource_version.clone(),
        };
        let params = DeleteParams::default()
            .grace_period(0)
            .preconditions(preconditions);
        let api: Api<Pod> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let removed = unless_gone(api.delete(&key.name, &params).await)
            .attempting(|| format!("remove pod {key} of the lost Node {node}"))?;
        if removed.is_none() {
            // It is gone, or has changed.
            return Ok(Next::After(ASK_AGAIN));
        }
        let message = format!("Removed: its node {node} is lost and its fencing lease has expired");
        self.recorder
            .event(&reference(&*pod), EventType::Warning, "NodeLost", message);
        Ok(Next::Done)
    }
}
