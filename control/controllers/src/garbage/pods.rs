//! Deletes pods that nothing else would: pods on deleted nodes, terminating pods that are
//! unscheduled or on an out-of-service node, and the oldest finished pods above a threshold.
//!
//! Follows `pkg/controller/podgc` of Kubernetes.

use std::sync::Arc;
use std::time::Duration;

use euston_api::labels::TAINT_OUT_OF_SERVICE;
use euston_api::owners;
use euston_client::{
    Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, reference, run_workers,
};
use euston_heartbeat::has_claims;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use serde_json::json;

use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::informers::BY_NODE;
use crate::node::is_ready;
use crate::pods::{self, disruption_note};
use crate::writes;

/// A work queue item.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Work {
    /// Check one pod.
    Pod(ObjectKey),
    /// The same, for a pod that does not wait for its deleted node to register again.
    Replica(ObjectKey),
    /// Check the number of finished pods.
    Finished,
}

/// The delay before finished pods are counted, so that one count covers many of them.
const COUNT_AFTER: Duration = Duration::from_secs(5);

pub(super) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<Work> = WorkQueue::default();
    shared.informers.pods.on_change({
        let queue = queue.clone();
        let nodes = shared.informers.nodes.clone();
        move |delta| {
            let Some(pod) = delta.new else { return };
            let lost = pods::node_name(pod).map_or(pods::is_terminating(pod), |node| {
                let node = nodes.get("", node);
                node.is_none_or(|node| pods::is_terminating(pod) && is_off(&node))
            });
            if lost {
                queue.add(Work::Pod(ObjectKey::of(&pod.metadata)));
            }
            if pods::is_finished(pod) && !delta.old.is_some_and(|old| pods::is_finished(old)) {
                queue.add_after(Work::Finished, COUNT_AFTER);
            }
        }
    });
    let missing_since = MissingSince::default();
    shared.informers.nodes.on_change({
        let queue = queue.clone();
        let pods = shared.informers.pods.clone();
        let (missing_since, grace) = (missing_since.clone(), shared.options.missing_node_grace);
        move |delta| {
            if let (Some(node), None) | (None, Some(node)) = (delta.old, delta.new) {
                let name = node.metadata.name.as_ref();
                missing_since
                    .lock()
                    .retain(|other, since| Some(other) != name && since.elapsed() < grace * 10);
            }
            if let Some(node) = delta.new.filter(|node| is_off(node))
                && !delta.old.is_some_and(|old| is_off(old))
            {
                for pod in pods.by_index(BY_NODE, node.metadata.name.as_deref().unwrap_or_default())
                {
                    queue.add(Work::Pod(ObjectKey::of(&pod.metadata)));
                }
            }
            if let (Some(gone), None) = (delta.old, delta.new) {
                for pod in pods.by_index(BY_NODE, gone.metadata.name.as_deref().unwrap_or_default())
                {
                    let key = ObjectKey::of(&pod.metadata);
                    queue.add(match is_replaced_at_once(&pod, gone) {
                        true => Work::Replica(key),
                        false => Work::Pod(key),
                    });
                }
            }
        }
    });
    let collector = Arc::new(PodCollector {
        recorder: EventRecorder::new(shared.client.clone(), "pod-garbage-collector", None),
        shared: shared.clone(),
        missing_since,
    });
    let reconcile = move |work: Work| {
        let collector = collector.clone();
        async move {
            match work {
                Work::Pod(key) => {
                    collector
                        .look_at(&key, collector.shared.options.missing_node_grace)
                        .await
                }
                Work::Replica(key) => collector.look_at(&key, Duration::ZERO).await,
                Work::Finished => collector.thin_out().await,
            }
        }
    };
    run_workers(
        "pod-garbage-collector",
        queue,
        4,
        shared.shutdown.clone(),
        reconcile,
    )
    .await;
}

/// Whether the node has the out-of-service taint and is not ready. See
/// <https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/#non-graceful-node-shutdown>.
fn is_off(node: &Node) -> bool {
    let spec = node.spec.as_ref();
    let mut taints = spec.into_iter().flat_map(|s| s.taints.iter().flatten());
    !is_ready(node) && taints.any(|taint| taint.key == TAINT_OUT_OF_SERVICE)
}

/// Whether a pod of a deleted node is replaced as after the node's loss. An agent that was still ready may run a StatefulSet's pod.
fn is_replaced_at_once(pod: &Pod, deleted: &Node) -> bool {
    !has_claims(pod)
        && owners::controller_of(&pod.metadata).is_some_and(|owner| match owner.kind.as_str() {
            "ReplicaSet" | "ReplicationController" => true,
            "StatefulSet" => !is_ready(deleted),
            _ => false,
        })
}

/// When each node was first found missing.
type MissingSince =
    Arc<parking_lot::Mutex<std::collections::HashMap<String, tokio::time::Instant>>>;

struct PodCollector {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    missing_since: MissingSince,
}

impl PodCollector {
    /// `grace` gives a missing node time to register.
    async fn look_at(&self, key: &ObjectKey, grace: Duration) -> Result<Next, Error> {
        let Some(pod) = self.shared.informers.pods.get_key(key) else {
            return Ok(Next::Done);
        };
        let Some(node) = pods::node_name(&pod) else {
            if pods::is_terminating(&pod) {
                self.remove(
                    &pod,
                    key,
                    "it is being deleted and was never on a node",
                    None,
                )
                .await?;
            }
            return Ok(Next::Done);
        };
        if let Some(known) = self.shared.informers.nodes.get("", node) {
            self.missing_since.lock().remove(node);
            if pods::is_terminating(&pod) && is_off(&known) {
                let message = format!("PodGC: node {node} is out of service");
                self.remove(&pod, key, "its node is out of service", Some(&message))
                    .await?;
            }
            return Ok(Next::Done);
        }
        let missing_for = self
            .missing_since
            .lock()
            .entry(node.to_owned())
            .or_insert_with(tokio::time::Instant::now)
            .elapsed();
        let left = grace.saturating_sub(missing_for);
        if !left.is_zero() {
            return Ok(Next::After(left));
        }
        let api: Api<Node> = Api::all(self.shared.client.clone());
        let live = api
            .get_metadata_opt(node)
            .await
            .attempting(|| format!("read Node {node}, which pod {key} is bound to"))?;
        if live.is_some() {
            return Ok(Next::Done);
        }
        let message = format!("PodGC: node {node} no longer exists");
        self.remove(&pod, key, "its node is gone", Some(&message))
            .await?;
        Ok(Next::Done)
    }

    /// Force-deletes a pod that no node can terminate gracefully.
    async fn remove(
        &self,
        pod: &Pod,
        key: &ObjectKey,
        why: &str,
        disruption: Option<&str>,
    ) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        if !pods::is_finished(pod) {
            // Set a terminal phase, or controllers that count finished pods would wait forever.
            let about = match disruption {
                Some(message) => disruption_note(pod, Some("Failed"), "DeletionByPodGC", message),
                None => Patch::Strategic(json!({
                    "metadata": { "uid": pod.metadata.uid }, "status": { "phase": "Failed" },
                })),
            };
            let marked = api
                .patch_status(&key.name, &PatchParams::default(), &about)
                .await;
            let marked =
                unless_gone(marked).attempting(|| format!("mark pod {key} as failed: {why}"))?;
            if marked.is_none() {
                return Ok(());
            }
        }
        let preconditions = Preconditions {
            uid: pod.metadata.uid.clone(),
            resource_version: None,
        };
        let params = DeleteParams::default()
            .grace_period(0)
            .preconditions(preconditions);
        let deleted = unless_gone(api.delete(&key.name, &params).await)
            .attempting(|| format!("delete pod {key}: {why}"))?;
        if let Some(message) = disruption.filter(|_| deleted.is_some()) {
            self.recorder
                .event(&reference(pod), EventType::Normal, "PodGC", message);
        }
        Ok(())
    }

    async fn thin_out(&self) -> Result<Next, Error> {
        let mut finished = self.shared.informers.pods.list();
        finished.retain(|pod| pods::is_finished(pod) && !pods::is_terminating(pod));
        let surplus = oldest_surplus(finished, self.shared.options.terminated_pods_max);
        let outcome = writes::all(surplus, |pod| async move {
            self.remove(
                &pod,
                &ObjectKey::of(&pod.metadata),
                "there are too many finished pods",
                None,
            )
            .await
        })
        .await;
        outcome
            .failed
            .into_iter()
            .next()
            .map_or(Ok(Next::Done), Err)
    }
}

/// The oldest of `finished` beyond `most`; none if `most` is 0.
fn oldest_surplus(mut finished: Vec<Arc<Pod>>, most: usize) -> Vec<Arc<Pod>> {
    let surplus = finished.len().saturating_sub(most);
    if most == 0 || surplus == 0 {
        return Vec::new();
    }
    finished.sort_by_cached_key(|pod| {
        (
            pod.metadata.creation_timestamp.as_ref().map(|time| time.0),
            pod.metadata.name.clone(),
        )
    });
    finished.truncate(surplus);
    finished
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::{at, pod};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    #[test]
    fn a_node_is_off_when_somebody_says_so_and_it_does_not_answer() {
        let taints =
            |key: &str| json!([{"key": key, "value": "nodeshutdown", "effect": "NoExecute"}]);
        for (ready, taints, expect) in [
            ("Unknown", taints(TAINT_OUT_OF_SERVICE), true),
            ("False", taints(TAINT_OUT_OF_SERVICE), true),
            ("True", taints(TAINT_OUT_OF_SERVICE), false),
            ("Unknown", taints("team"), false),
            ("Unknown", json!(null), false),
        ] {
            let node = json!({
                "metadata": {"name": "n"}, "spec": {"taints": taints},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            });
            let node = serde_json::from_value(node).unwrap();
            assert_eq!(is_off(&node), expect, "{ready} {taints}");
        }
    }

    #[test]
    fn the_oldest_finished_pods_go() {
        let finished: Vec<Arc<Pod>> = [("c", 3), ("a", 1), ("b", 2), ("d", 3)]
            .into_iter()
            .map(|(name, second)| {
                let mut pod = pod(name, false);
                pod.metadata.creation_timestamp = Some(Time(at(second)));
                Arc::new(pod)
            })
            .collect();
        for (most, expect) in [
            (0, vec![]),
            (4, vec![]),
            (9, vec![]),
            (3, vec!["a"]),
            (1, vec!["a", "b", "c"]),
        ] {
            let gone = oldest_surplus(finished.clone(), most);
            let names: Vec<_> = gone
                .iter()
                .filter_map(|pod| pod.metadata.name.as_deref())
                .collect();
            assert_eq!(names, expect, "at most {most}");
        }
    }
}
