//! Limits the pending pods per owner. Kubernetes has no such limit, so a mistyped replica count of
//! 2,147,483,647 fills its store until the cluster fails.

use std::collections::HashSet;
use std::sync::Arc;

use ahash::RandomState;
use euston_client::{EventRecorder, EventType, ObjectKey};
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use parking_lot::Mutex;

use super::{BURST_MAX, Failure};
use crate::pods;

/// The maximum number of unscheduled pods per owner, which take about 200 MB in the servers. More
/// are created as these are scheduled, so an owner of any size gets all the pods that fit on nodes.
pub(crate) const WAITING_MAX: usize = 10_000;

fn waits(pod: &&Arc<Pod>) -> bool {
    pods::is_active(pod) && pods::node_name(pod).is_none()
}

/// How many more pods may be created now for the owner of `owned`.
pub(crate) fn room(owned: &[Arc<Pod>]) -> usize {
    let waiting = owned.iter().filter(waits).count();
    WAITING_MAX.saturating_sub(waiting).min(BURST_MAX)
}

/// Whether the limit is reached and a pod is unschedulable, as opposed to not yet attempted.
pub(crate) fn is_crowded(owned: &[Arc<Pod>]) -> bool {
    let refused = |pod: &Arc<Pod>| {
        pods::condition(pod, "PodScheduled").is_some_and(|scheduled| scheduled.status == "False")
    };
    room(owned) == 0 && owned.iter().filter(waits).any(refused)
}

/// Owners that have reached the limit and already have an event. Bounded by the number of owners.
#[derive(Default)]
pub(crate) struct OwnersAtLimit(Mutex<HashSet<ObjectKey, RandomState>>);

impl OwnersAtLimit {
    /// Tracks whether the owner `about` is at the limit, records an event when it first is, and
    /// returns the failure for its status.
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

    /// Clears the state of an owner that is below the limit or was deleted.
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
