//! Records on each fenced pod how long it may run without a lease: see [`FencingDelay`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::time::whole_seconds;
use euston_client::{Next, ObjectKey, WorkQueue, patch_status};
use euston_heartbeat::{FencingDelay, HeartbeatService, requires_fencing};
use k8s_openapi::api::core::v1::Pod;
use kube::api::Patch;
use serde_json::json;

use super::monitor::beats;
use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::informers::BY_NODE;
use crate::pods;
use crate::run::{Reconcile, run_controller};

/// Pods written concurrently.
const WORKERS: usize = 16;
/// How often the delays of the nodes are read.
const POLL: Duration = Duration::from_secs(1);
/// After the pod has changed under a write.
const RETRY: Duration = Duration::from_millis(100);

struct Controller {
    shared: Arc<Shared>,
    heartbeats: HeartbeatService,
}

pub(super) fn recorded(pod: &Pod) -> FencingDelay {
    let status = pod.status.iter();
    FencingDelay::recorded(status.flat_map(|status| status.conditions.iter().flatten()))
}

fn is_fenced(pod: &Pod) -> bool {
    pods::is_active(pod) && requires_fencing(pod)
}

pub(super) async fn run(shared: Arc<Shared>) {
    let Some(heartbeats) = shared.options.heartbeats.clone() else {
        return;
    };
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.pods.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(pod) = delta.new.filter(|pod| is_fenced(pod)) {
                queue.add(ObjectKey::of(&pod.metadata));
            }
        }
    });
    let controller = Controller {
        heartbeats: heartbeats.clone(),
        shared: shared.clone(),
    };
    tokio::select! {
        () = run_controller("fencing-delay", queue.clone(), WORKERS, &shared, controller) => {}
        () = follow_nodes(&shared, &heartbeats, &queue) => {}
    }
}

/// Enqueues the fenced pods of each node whose delay changes. Never returns.
async fn follow_nodes(
    shared: &Shared,
    heartbeats: &HeartbeatService,
    queue: &WorkQueue<ObjectKey>,
) {
    let mut known = HashMap::new();
    loop {
        tokio::time::sleep(POLL).await;
        let nodes = shared.informers.nodes.list();
        let names = nodes.iter().filter(|node| beats(node));
        let delays: HashMap<String, Duration> = names
            .filter_map(|node| node.metadata.name.as_ref())
            .filter_map(|name| Some((name.clone(), heartbeats.fencing_delay(name)?)))
            .collect();
        for (name, delay) in &delays {
            if known.get(name) != Some(delay) {
                let pods = shared.informers.pods.by_index(BY_NODE, name);
                for pod in pods.iter().filter(|pod| is_fenced(pod)) {
                    queue.add(ObjectKey::of(&pod.metadata));
                }
            }
        }
        known = delays;
    }
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(pod) = informers.pods.get_key(key).filter(|pod| is_fenced(pod)) else {
            return Ok(Next::Done);
        };
        let has_heartbeats = |name: &&str| informers.nodes.get("", name).is_some_and(|n| beats(&n));
        let node = pods::node_name(&pod).filter(has_heartbeats);
        let Some(of_node) = node.and_then(|node| self.heartbeats.fencing_delay(node)) else {
            return Ok(Next::Done);
        };
        let wanted = FencingDelay::wanted(&pod, of_node);
        // Never lowered: the agent might not learn of it.
        if wanted <= recorded(&pod) {
            return Ok(Next::Done);
        }
        let mut condition = wanted.condition();
        condition.last_transition_time = Some(whole_seconds(crate::clock::Clock.now()));
        let patch = Patch::Strategic(json!({
            "metadata": {"uid": pod.metadata.uid, "resourceVersion": pod.metadata.resource_version},
            "status": {"conditions": [condition]},
        }));
        let written = patch_status::<Pod>(&self.shared.client, &key.namespace, &key.name, &patch);
        let written = unless_gone(written.await)
            .attempting(|| format!("record the fencing delay of pod {key}"))?;
        Ok(written.map_or(Next::After(RETRY), |()| Next::Done))
    }
}
