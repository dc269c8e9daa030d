//! Evicts pods from nodes whose `NoExecute` taints they do not tolerate (any longer).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ahash::RandomState;
use euston_client::{Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, reference};
use euston_heartbeat::announced_stop;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{DeleteParams, PatchParams, Preconditions};
use parking_lot::Mutex;

use super::eviction::{Verdict, decide};
use super::lifecycle::NO_EXECUTE;
use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::informers::BY_NODE;
use crate::pods::{self, disruption_note};
use crate::run::{Reconcile, run_controller};

/// Pods evicted at once.
const WORKERS: usize = 16;
/// The retry delay if a pod was deleted or changed. Another pod of that name may be on the same
/// node.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// When each taint without `timeAdded`, such as one from `kubectl taint`, was first seen, by node.
/// Bounded by the number of taints.
#[derive(Clone, Default)]
struct TaintsFirstSeen(Arc<Mutex<HashMap<String, Undated, RandomState>>>);

/// Taints of one node, with when they were first seen.
type Undated = Vec<(Taint, Timestamp)>;

impl TaintsFirstSeen {
    /// Records a node's current taints.
    fn follow(&self, node: &str, taints: &[Taint], now: Timestamp) {
        let mut all = self.0.lock();
        let before = all.remove(node).unwrap_or_default();
        let undated = taints.iter().filter(|taint| taint.time_added.is_none());
        let undated: Undated = undated
            .map(|taint| {
                let known = before.iter().find(|(seen, _)| seen == taint);
                (taint.clone(), known.map_or(now, |(_, since)| *since))
            })
            .collect();
        if !undated.is_empty() {
            all.insert(node.to_owned(), undated);
        }
    }

    /// Sets a missing `timeAdded` to the time when the taint was first seen.
    fn date(&self, node: &str, taints: &mut [Taint]) {
        let all = self.0.lock();
        for taint in taints {
            let mut known = all.get(node).into_iter().flatten();
            if let Some((_, since)) = known.find(|(seen, _)| *seen == *taint) {
                taint.time_added = Some(Time(*since));
            }
        }
    }
}

pub(super) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    let noticed = TaintsFirstSeen::default();
    shared.informers.nodes.on_change({
        let (queue, noticed) = (queue.clone(), noticed.clone());
        let pods = shared.informers.pods.clone();
        move |delta| {
            let Some(node) = delta.latest() else { return };
            let name = node.metadata.name.as_deref().unwrap_or_default();
            let before = delta.old.map(|old| executing(old)).unwrap_or_default();
            let taints = delta.new.map(|new| executing(new)).unwrap_or_default();
            if before != taints {
                noticed.follow(name, &taints, crate::clock::Clock.now());
                for pod in pods.by_index(BY_NODE, name) {
                    queue.add(ObjectKey::of(&pod.metadata));
                }
            }
        }
    });
    shared.informers.pods.on_change({
        let queue = queue.clone();
        let nodes = shared.informers.nodes.clone();
        move |delta| {
            let Some(pod) = delta.new else { return };
            let Some(node) = pods::node_name(pod) else {
                return;
            };
            let moved = delta.old.is_none_or(|old| {
                pods::node_name(old) != Some(node)
                    || tolerations(old) != tolerations(pod)
                    || old.metadata.owner_references != pod.metadata.owner_references
                    || old.metadata.uid != pod.metadata.uid
            });
            if moved
                && nodes
                    .get("", node)
                    .is_some_and(|node| !executing(&node).is_empty())
            {
                queue.add(ObjectKey::of(&pod.metadata));
            }
        }
    });
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), "taint-eviction-controller", None),
        noticed,
        shared: shared.clone(),
    };
    run_controller("taint-eviction", queue, WORKERS, &shared, controller).await;
}

fn executing(node: &Node) -> Vec<Taint> {
    let taints = node
        .spec
        .iter()
        .flat_map(|spec| spec.taints.iter().flatten());
    taints
        .filter(|taint| taint.effect == NO_EXECUTE)
        .cloned()
        .collect()
}

fn tolerations(pod: &Pod) -> Option<&Vec<k8s_openapi::api::core::v1::Toleration>> {
    pod.spec.as_ref().and_then(|spec| spec.tolerations.as_ref())
}

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    noticed: TaintsFirstSeen,
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(pod) = informers.pods.get_key(key) else {
            return Ok(Next::Done);
        };
        let Some(node_name) = pods::node_name(&pod).filter(|_| pods::is_active(&pod)) else {
            return Ok(Next::Done);
        };
        let Some(node) = informers.nodes.get("", node_name) else {
            return Ok(Next::Done);
        };
        match self.verdict(&pod, &node) {
            Verdict::Stay => return Ok(Next::Done),
            Verdict::LeaveIn(left) => return Ok(Next::After(left)),
            Verdict::Leave => {}
        }
        // Read the live node, which may have recovered. An eviction cannot be undone.
        let nodes: Api<Node> = Api::all(self.shared.client.clone());
        let live = nodes
            .get_opt(node_name)
            .await
            .attempting(|| format!("read Node {node_name} before evicting pod {key} from it"))?;
        let still = live.is_some_and(|node| self.verdict(&pod, &node) == Verdict::Leave);
        if !still {
            return Ok(Next::Done);
        }
        self.evict(key, &pod).await
    }
}

impl Controller {
    fn verdict(&self, pod: &Pod, node: &Node) -> Verdict {
        let mut taints = executing(node);
        let name = node.metadata.name.as_deref().unwrap_or_default();
        self.noticed.date(name, &mut taints);
        decide(
            pod,
            &taints,
            announced_stop(node),
            crate::clock::Clock.now(),
        )
    }

    async fn evict(&self, key: &ObjectKey, pod: &Pod) -> Result<Next, Error> {
        let api: Api<Pod> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let note = "Taint manager: deleting due to NoExecute taint";
        let about = disruption_note(pod, None, "DeletionByTaintManager", note);
        let noted = api
            .patch_status(&key.name, &PatchParams::default(), &about)
            .await;
        let noted = unless_gone(noted)
            .attempting(|| format!("set the DisruptionTarget condition of pod {key}"))?;
        if noted.is_none() {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let message = format!("Marking for deletion Pod {key}");
        self.recorder.event(
            &reference(pod),
            EventType::Normal,
            "TaintManagerEviction",
            message,
        );
        let preconditions = Preconditions {
            uid: pod.metadata.uid.clone(),
            resource_version: None,
        };
        let params = DeleteParams::default().preconditions(preconditions);
        let evicted = unless_gone(api.delete(&key.name, &params).await)
            .attempting(|| format!("evict pod {key}"))?;
        Ok(evicted.map_or(Next::After(LOOK_AGAIN), |_| Next::Done))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::at;

    #[test]
    fn a_taint_without_a_date_counts_from_when_it_was_first_seen() {
        let taint = |key: &str| Taint {
            key: key.to_owned(),
            effect: NO_EXECUTE.to_owned(),
            ..Taint::default()
        };
        let noticed = TaintsFirstSeen::default();
        let since = |key: &str| {
            let mut taints = [taint(key)];
            noticed.date("n1", &mut taints);
            taints[0].time_added.as_ref().map(|time| time.0)
        };
        noticed.follow("n1", &[taint("a")], at(10));
        noticed.follow("n1", &[taint("a"), taint("b")], at(20));
        assert_eq!((since("a"), since("b")), (Some(at(10)), Some(at(20))));
        // A taint that is removed and added again gets a new time.
        noticed.follow("n1", &[taint("b")], at(30));
        noticed.follow("n1", &[taint("a")], at(40));
        assert_eq!((since("a"), since("b")), (Some(at(40)), None));
        noticed.follow("n1", &[], at(50));
        assert!(noticed.0.lock().is_empty());
    }
}
