//! How many pods an owner may get at one time. Kubernetes knows no bound: a Deployment of 2,147,483,647 replicas, by a typing
//! error, fills its store until nothing works any more.

use std::collections::HashSet;
use std::sync::Arc;

use ahash::RandomState;
use euston_client::{EventRecorder, EventType, ObjectKey};
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use parking_lot::Mutex;

use super::{BURST_MAX, Failure};
use crate::pods;

/// Pods of one owner that may wait for a node: some 200 MB in the servers. Those that are missing are made as others get theirs,
/// so that an owner of any size comes to all the pods that there are nodes for.
pub(crate) const WAITING_MAX: usize = 10_000;

fn waits(pod: &&Arc<Pod>) -> bool {
    pods::is_active(pod) && pods::node_name(pod).is_none()
}

/// How many more pods may be made now for whom `owned` belong to.
pub(crate) fn room(owned: &[Arc<Pod>]) -> usize {
    let waiting = owned.iter().filter(waits).count();
    WAITING_MAX.saturating_sub(waiting).min(BURST_MAX)
}

/// Whether there is no room, and not just because the scheduler has yet to come to all these pods.
pub(crate) fn is_crowded(owned: &[Arc<Pod>]) -> bool {
    let refused = |pod: &Arc<Pod>| {
        pods::condition(pod, "PodScheduled").is_some_and(|scheduled| scheduled.status == "False")
    };
    room(owned) == 0 && owned.iter().filter(waits).any(refused)
}

/// Owners that lack pods which there is no room for, and were told. Bounded by the number of owners.
#[derive(Default)]
pub(crate) struct Crowded(Mutex<HashSet<ObjectKey, RandomState>>);

impl Crowded {
    /// Notes whether the owner `about` is one, tells it if that is news, and returns what is to stand in its status.
    pub(crate) fn note(
        &self,
        key: &ObjectKey,
        about: &ObjectReference,
        recorder: &EventRecorder,
        is_crowded: bool,
    ) -> Option<Failure> {
        if !is_crowded {
            self.forget(key);
            return None;
        }
        let failure = Failure {
            reason: "TooManyPendingPods",
            message: format!(
                "{WAITING_MAX} pods are pending; more are created as they are scheduled"
            ),
        };
        if self.0.lock().insert(key.clone()) {
            let message = failure.message.as_str();
            recorder.event(about, EventType::Warning, failure.reason, message);
        }
        Some(failure)
    }

    /// Also drops what is known about an owner that no longer exists.
    pub(crate) fn forget(&self, key: &ObjectKey) {
        self.0.lock().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::pod;
    use serde_json::json;

    #[test]
    fn who_has_thousands_of_pods_without_a_node_gets_no_more() {
        let on_node = Arc::new(pod("a", true));
        let mut waiting = pod("b", false);
        waiting.spec.as_mut().unwrap().node_name = None;
        let mut refused = waiting.clone();
        refused.status = serde_json::from_value(json!({
            "phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False"}],
        }))
        .unwrap();
        let (waiting, refused) = (Arc::new(waiting), Arc::new(refused));
        for (placed, waits, expect) in [
            (0, 0, BURST_MAX),
            (WAITING_MAX, 0, BURST_MAX),
            (5, WAITING_MAX - BURST_MAX, BURST_MAX),
            (5, WAITING_MAX - 7, 7),
            (0, WAITING_MAX, 0),
            (0, WAITING_MAX + 1, 0),
        ] {
            let mut owned = vec![on_node.clone(); placed];
            owned.extend(vec![waiting.clone(); waits]);
            assert_eq!(room(&owned), expect, "{placed} {waits}");
            assert!(!is_crowded(&owned), "the scheduler comes to them");
            owned.push(refused.clone());
            assert_eq!(is_crowded(&owned), waits + 1 >= WAITING_MAX);
        }
    }
}
