//! Gives each node its range of pod addresses.

use std::sync::Arc;

use euston_client::{Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, errors, reference};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;

use super::ipam::{Network, Ranges};
use crate::Shared;
use crate::error::{Attempt, Error};
use crate::run::{Reconcile, run_controller};

/// Nodes that are given their ranges at one time.
const WORKERS: usize = 8;

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    /// All allocations, including those that the cache does not show yet.
    ranges: Arc<Mutex<Ranges>>,
}

pub(super) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    let (address, prefix) = shared.options.pod_network;
    let ranges = Arc::new(Mutex::new(Ranges::new(Network {
        address,
        prefix,
        node_prefix: shared.options.node_prefix,
    })));
    shared.informers.nodes.on_change({
        let (queue, ranges) = (queue.clone(), ranges.clone());
        move |delta| {
            let uid = |node: &Node| node.metadata.uid.clone().unwrap_or_default();
            if let Some(old) = delta.old
                && delta.new.is_none_or(|new| uid(new) != uid(old))
            {
                ranges.lock().remove(&uid(old));
            }
            let Some(node) = delta.new else { return };
            match range_of(node) {
                Some(range) => ranges.lock().set(&uid(node), range),
                None => queue.add(ObjectKey::of(&node.metadata)),
            }
        }
    });
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), "cidrAllocator", None),
        ranges,
        shared: shared.clone(),
    };
    run_controller("node-ranges", queue, WORKERS, &shared, controller).await;
}

fn range_of(node: &Node) -> Option<&str> {
    node.spec
        .as_ref()?
        .pod_cidr
        .as_deref()
        .filter(|range| !range.is_empty())
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let name = &*key.name;
        let Some(node) = self.shared.informers.nodes.get("", name) else {
            return Ok(Next::Done);
        };
        if range_of(&node).is_some() {
            return Ok(Next::Done);
        }
        let uid = node.metadata.uid.clone().unwrap_or_default();
        let range = self.ranges.lock().give(&uid);
        let Some(range) = range else {
            let message = format!("Node {name} status is now: CIDRNotAvailable");
            self.recorder.event(
                &reference(&*node),
                EventType::Warning,
                "CIDRNotAvailable",
                message,
            );
            return Err(Error::NotYet(format!(
                "no range of pod addresses is left for Node {name}"
            )));
        };
        let api: Api<Node> = Api::all(self.shared.client.clone());
        // The UID ensures that a new node of the same name gets its own range.
        let patch =
            json!({"metadata": {"uid": uid}, "spec": {"podCIDR": range, "podCIDRs": [range]}});
        match api
            .patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await
        {
            Ok(_) => Ok(Next::Done),
            Err(error) if errors::is_not_found(&error) => {
                // Its deletion may have been observed before the range was allocated.
                self.ranges.lock().remove(&uid);
                Ok(Next::Done)
            }
            Err(error) => {
                if errors::is_conflict(&error) {
                    self.ranges.lock().remove(&uid);
                }
                Err(error).attempting(|| format!("give Node {name} the pod range {range}"))
            }
        }
    }
}
