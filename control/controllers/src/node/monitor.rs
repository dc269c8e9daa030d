//! Detects failed and recovered nodes from their heartbeats, or from their Leases if they send
//! none.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ahash::RandomState;
use euston_api::labels::NAMESPACE_NODE_LEASE;
use euston_api::time::whole_seconds;
use euston_client::{
    Api, EventRecorder, EventType, Informer, Next, ObjectKey, WorkQueue, errors, reference,
};
use euston_heartbeat::{
    HEARTBEAT_ANNOTATION, HeartbeatService, ProbeResult, SWEEP, agent_address, tcp_probe,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod, Taint};
use kube::api::{Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::lifecycle::{self, is_ready};
use crate::Shared;
use crate::error::{Attempt, Error};
use crate::informers::BY_NODE;
use crate::pods;
use crate::run::{Reconcile, run_controller};
use crate::writes;

/// Nodes reconciled at once.
const WORKERS: usize = 8;
/// Maximum concurrent TCP probes of agents. Each takes under a second on a fast network. Nodes over
/// the limit stay overdue and are probed later.
const PROBES_MAX: usize = 256;

/// When each node was last heard from, by the local clock, because node clocks are not trusted. All
/// nodes count as heard at startup. Bounded by the number of nodes and leases.
type LastContacts = Arc<Mutex<HashMap<String, Instant, RandomState>>>;

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    heard: LastContacts,
    /// How many nodes are ready, as the cache shows them.
    ready: Arc<AtomicUsize>,
}

pub(super) async fn run(shared: Arc<Shared>) {
    let queue = shared.nodes_to_judge.clone();
    let heard: LastContacts = Arc::default();
    let ready: Arc<AtomicUsize> = Arc::default();
    let recorder = EventRecorder::new(shared.client.clone(), "node-controller", None);
    shared.informers.leases.on_change({
        let heard = heard.clone();
        // A renewal only updates the timestamp. The node is checked when its earlier deadline
        // arrives.
        move |delta| {
            let renewed = |lease: &k8s_openapi::api::coordination::v1::Lease| {
                lease.spec.as_ref().and_then(|spec| spec.renew_time.clone())
            };
            if let Some(lease) = delta.new
                && lease.metadata.namespace.as_deref() == Some(NAMESPACE_NODE_LEASE)
                && delta.old.is_none_or(|old| renewed(old) != renewed(lease))
                && let Some(name) = &lease.metadata.name
            {
                heard.lock().insert(name.clone(), Instant::now());
            }
        }
    });
    shared.informers.nodes.on_change({
        let (queue, heard, ready) = (queue.clone(), heard.clone(), ready.clone());
        let nodes = shared.informers.nodes.clone();
        let recorder = recorder.clone();
        move |delta| {
            let Some(node) = delta.latest() else { return };
            let name = node.metadata.name.clone().unwrap_or_default();
            match delta.new {
                None => {
                    heard.lock().remove(&name);
                }
                Some(new) if delta.old.is_none_or(|old| spoke(old, new)) => {
                    heard.lock().insert(name, Instant::now());
                }
                Some(_) => {}
            }
            queue.add(ObjectKey::of(&node.metadata));
            let was = delta.old.is_some_and(|old| is_ready(old));
            let is = delta.new.is_some_and(|new| is_ready(new));
            // Record the recovery, to match the earlier event about the loss.
            if is && !was && delta.old.is_some() {
                let node = reference(&**node);
                let name = node.name.as_deref().unwrap_or_default();
                let back = format!("Node {name} status is now: NodeReady");
                recorder.event(&node, EventType::Normal, "NodeReady", back);
            }
            let others = match (was, is) {
                (false, true) => ready.fetch_add(1, Ordering::Relaxed),
                (true, false) => ready.fetch_sub(1, Ordering::Relaxed) - 1,
                _ => return,
            };
            // The taints of unready nodes depend on whether any node is ready, which changes with
            // the first and the last ready node.
            if others == 0 {
                for other in nodes.list().iter().filter(|other| !is_ready(other)) {
                    queue.add(ObjectKey::of(&other.metadata));
                }
            }
        }
    });
    let controller = Controller {
        recorder,
        heard,
        ready,
        shared: shared.clone(),
    };
    run_controller("node-monitor", queue, WORKERS, &shared, controller).await;
}

/// Whether the node's agent sends heartbeats.
pub(super) fn beats(node: &Node) -> bool {
    let annotations = node.metadata.annotations.as_ref();
    annotations.is_some_and(|all| all.contains_key(HEARTBEAT_ANNOTATION))
}

/// Registers all nodes that send heartbeats with the failure detector, so that it also notices
/// those lost together with the previous leader.
fn expect_nodes(nodes: &Informer<Node>, heartbeats: HeartbeatService) {
    nodes.on_change(move |delta| {
        let name = |node: &Node| node.metadata.name.clone().unwrap_or_default();
        match (delta.new, delta.old) {
            (Some(node), _) if beats(node) => heartbeats.expect(&name(node)),
            (_, Some(old)) if beats(old) => heartbeats.forget(&name(old)),
            _ => {}
        }
    });
}

/// Enqueues nodes that become silent. A node that recovers updates its own status.
pub(crate) async fn listen(
    nodes: Informer<Node>,
    heartbeats: HeartbeatService,
    queue: WorkQueue<ObjectKey>,
) {
    expect_nodes(&nodes, heartbeats.clone());
    let mut probes = JoinSet::new();
    let mut ticks = tokio::time::interval(SWEEP);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        while probes.try_join_next().is_some() {}
        let judged = heartbeats.sweep();
        for node in judged.late {
            let known = nodes.get("", &node);
            let Some(agent) = known.and_then(|node| agent_address(&node)) else {
                heartbeats.record_probe(&node, ProbeResult::Unanswered);
                continue;
            };
            if probes.len() < PROBES_MAX {
                let heartbeats = heartbeats.clone();
                let probe = tcp_probe(agent, heartbeats.probe_timeout(&node));
                probes.spawn(async move { heartbeats.record_probe(&node, probe.await) });
            }
        }
        for node in judged.fallen {
            tracing::warn!(%node, "a node stopped sending heartbeats");
            queue.add(ObjectKey::new("", &node));
        }
    }
}

/// Whether the node itself made the update. No other writer changes the heartbeat time.
fn spoke(old: &Node, new: &Node) -> bool {
    let heartbeat =
        |node: &Node| lifecycle::ready(node).and_then(|ready| ready.last_heartbeat_time.clone());
    old.metadata.uid != new.metadata.uid || heartbeat(old) != heartbeat(new)
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let name = &*key.name;
        let informers = &self.shared.informers;
        let Some(node) = informers.nodes.get("", name) else {
            return Ok(Next::Done);
        };
        if node.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        let now = crate::clock::Clock.now();
        let grace = self.shared.options.node_monitor_grace;
        let heartbeats = self.shared.options.heartbeats.as_ref();
        let heartbeats = heartbeats.filter(|_| beats(&node));
        let silent_for = match heartbeats {
            Some(heartbeats) if heartbeats.is_silent(name) == Some(true) => grace,
            Some(_) => Duration::ZERO,
            None => self.by_lease(name),
        };
        // If many nodes fail at once, the fault is probably on this side, and evicting all their
        // pods would do harm.
        let believed = heartbeats.is_none_or(|heartbeats| !heartbeats.is_doubtful());
        let others = self.ready.load(Ordering::Relaxed);
        let another_ready = believed && others > usize::from(is_ready(&node));
        let plan = lifecycle::plan(&node, silent_for, grace, another_ready, now);
        // Update the pods and the node concurrently, so that traffic failover and pod replacement
        // do not wait for each other.
        let pods = async {
            match plan.silent {
                true => self.mark_pods_unready(name, now).await,
                false => Ok(()),
            }
        };
        let paperwork = self.note(&node, plan.conditions, plan.taints);
        let (pods, paperwork) = tokio::join!(pods, paperwork);
        paperwork.and(pods)?;
        Ok(plan.look_again.map_or(Next::Done, |wait| {
            Next::After(wait + Duration::from_millis(1))
        }))
    }
}

impl Controller {
    /// The time since the last sign of life from a node that sends no heartbeats.
    fn by_lease(&self, node: &str) -> Duration {
        let mut heard = self.heard.lock();
        heard
            .entry(node.to_owned())
            .or_insert_with(Instant::now)
            .elapsed()
    }

    /// Writes the node's new conditions and taints.
    async fn note(
        &self,
        node: &Node,
        conditions: Option<Vec<NodeCondition>>,
        taints: Option<Vec<Taint>>,
    ) -> Result<(), Error> {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let mut current = node.clone();
        if let Some(conditions) = conditions {
            current = self.write_conditions(name, current, conditions).await?;
            let silence = format!("Node {name} status is now: NodeNotReady");
            self.recorder
                .event(&reference(node), EventType::Normal, "NodeNotReady", silence);
        }
        let Some(taints) = taints else {
            return Ok(());
        };
        let api: Api<Node> = Api::all(self.shared.client.clone());
        let patch = json!({
            "metadata": {"resourceVersion": current.metadata.resource_version}, "spec": {"taints": taints},
        });
        let written = api
            .patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await;
        match written {
            Err(error) if !errors::is_not_found(&error) => {
                Err(error).attempting(|| format!("update the taints of Node {name}"))
            }
            _ => Ok(()),
        }
    }

    /// Writes with a resourceVersion precondition. If the node has reported in the meantime, the
    /// write fails and the node is reconciled again.
    async fn write_conditions(
        &self,
        name: &str,
        mut node: Node,
        conditions: Vec<NodeCondition>,
    ) -> Result<Node, Error> {
        node.status.get_or_insert_default().conditions = Some(conditions);
        let api: Api<Node> = Api::all(self.shared.client.clone());
        api.replace_status(name, &PostParams::default(), &node)
            .await
            .attempting(|| format!("mark Node {name} as unknown"))
    }

    /// Marks a silent node's pods unready, which removes their endpoints within milliseconds.
    async fn mark_pods_unready(&self, node: &str, now: Timestamp) -> Result<(), Error> {
        let mut ready = self.shared.informers.pods.by_index(BY_NODE, node);
        ready.retain(|pod| pods::is_ready(pod));
        let outcome = writes::all(ready, |pod| async move {
            let (namespace, name) = (
                pod.metadata.namespace.as_deref().unwrap_or_default(),
                pod.metadata.name.as_deref().unwrap_or_default(),
            );
            let api: Api<Pod> = Api::namespaced(self.shared.client.clone(), namespace);
            let patch = json!({
                "metadata": {"uid": pod.metadata.uid, "resourceVersion": pod.metadata.resource_version},
                "status": {"conditions": [{
                    "type": pods::READY, "status": "False", "reason": "NodeNotReady",
                    "message": "The node of this pod does not respond.", "lastTransitionTime": whole_seconds(now),
                }]},
            });
            match api.patch_status(name, &PatchParams::default(), &Patch::Strategic(patch)).await {
                Ok(_) => {
                    self.recorder.event(&reference(&*pod), EventType::Warning, "NodeNotReady", "Node is not ready");
                    Ok(())
                }
                Err(error) if errors::is_not_found(&error) => Ok(()),
                Err(error) => Err(error).attempting(|| format!("mark pod {namespace}/{name} on unresponsive Node {node} as not ready")),
            }
        })
        .await;
        outcome.failed.into_iter().next().map_or(Ok(()), Err)
    }
}
