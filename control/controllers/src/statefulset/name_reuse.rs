//! Delays the reuse of a replica's name when several pods are deleted together.
//!
//! `kubectl delete` waits for one pod after the other. For each it sends a GET, compares the UID, and then lists and
//! watches the name. Older versions do not compare the UID again (kubernetes/kubernetes#135562): if the replacement
//! appears between the GET and the list, kubectl waits for its deletion indefinitely.
//!
//! - The first GET follows the deletion requests. The node agent covers it with a minimum termination time.
//! - Each later GET follows the removal of another pod. So if a replica is removed within [`WINDOW`] of another
//!   pod of its namespace, its name stays unused for [`DELAY`], and the list finds no pod.
//!
//! Other replicas are replaced immediately, because scripts delete one and then wait for it by name. Only terminations
//! that a node has completed count, so failover, eviction and forced deletion are never delayed.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use euston_client::ObjectKey;
use k8s_openapi::api::core::v1::Pod;
use tokio::time::Instant;

use crate::pods;

/// The time from a removal to kubectl's next GET, with a margin: it polls its cache every 100 ms. This is below the
/// agent's minimum termination time, so replacing replicas one at a time is not delayed.
const WINDOW: Duration = Duration::from_millis(300);
/// The longest time between kubectl's GET and its list that is covered.
const DELAY: Duration = Duration::from_millis(500);

/// Recent pod removals. Expired entries are dropped as further pods are removed.
#[derive(Default)]
pub(super) struct NameReuse {
    /// Pods that have terminated and await removal.
    terminated: HashSet<ObjectKey>,
    /// The latest removal in each namespace.
    removals: HashMap<String, Instant>,
    /// When each delayed name may be used again.
    free_at: HashMap<ObjectKey, Instant>,
    pruned: Option<Instant>,
}

impl NameReuse {
    /// Records a change of any pod. `new` is `None` for a removal.
    pub(super) fn observe(&mut self, old: Option<&Pod>, new: Option<&Pod>, now: Instant) {
        if let Some(old) = old.filter(|pod| has_terminated(pod)) {
            let key = ObjectKey::of(&old.metadata);
            self.terminated.remove(&key);
            if new.is_none() {
                self.record_removal(key, now);
            }
        }
        if let Some(new) = new.filter(|pod| has_terminated(pod)) {
            self.terminated.insert(ObjectKey::of(&new.metadata));
        }
    }

    /// How long a name that has no pod must stay unused.
    pub(super) fn delay(&self, name: &ObjectKey, now: Instant) -> Option<Duration> {
        // The informer updates its cache before it reports the removal. That report queues the set again.
        if self.terminated.contains(name) {
            return Some(DELAY);
        }
        let left = self.free_at.get(name)?.saturating_duration_since(now);
        (!left.is_zero()).then_some(left)
    }

    fn record_removal(&mut self, key: ObjectKey, now: Instant) {
        if self.pruned.is_none_or(|at| now - at >= DELAY) {
            self.removals.retain(|_, at| now - *at < WINDOW);
            self.free_at.retain(|_, at| *at > now);
            self.pruned = Some(now);
        }
        let previous = self.removals.insert(key.namespace.to_string(), now);
        if previous.is_some_and(|at| now - at < WINDOW) {
            self.free_at.insert(key, now + DELAY);
        }
    }
}

/// Whether the pod was deleted, other than by a disruption, and its node has reported the final phase.
fn has_terminated(pod: &Pod) -> bool {
    pods::is_terminating(pod)
        && pods::is_finished(pod)
        && pods::condition(pod, "DisruptionTarget").is_none_or(|c| c.status != "True")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(namespace: &str, name: &str, phase: &str, disrupted: &str) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"namespace": namespace, "name": name, "deletionTimestamp": "2026-01-01T00:00:00Z"},
            "status": {"phase": phase, "conditions": [{"type": "DisruptionTarget", "status": disrupted}]},
        }))
        .unwrap()
    }

    fn deleted(name: &str) -> Pod {
        pod("ns", name, "Succeeded", "False")
    }

    /// Removes each pod at its time in milliseconds, and returns the delay of its name.
    fn delays(removals: impl IntoIterator<Item = (u64, Pod)>) -> Vec<Option<Duration>> {
        let (mut reuse, start) = (NameReuse::default(), Instant::now());
        let remove = |(millis, pod): (u64, Pod)| {
            let now = start + Duration::from_millis(millis);
            reuse.observe(None, Some(&pod), now);
            reuse.observe(Some(&pod), None, now);
            let name = ObjectKey::of(&pod.metadata);
            assert_eq!(reuse.delay(&name, now + DELAY), None);
            reuse.delay(&name, now)
        };
        removals.into_iter().map(remove).collect()
    }

    #[test]
    fn a_removal_soon_after_another_delays_the_name() {
        let removals = [
            (0, "web-x7k2p"),
            (0, "db-10"),
            (299, "db-0"),
            (598, "log-5"),
            (898, "db-5"),
        ];
        let held = Some(DELAY);
        assert_eq!(
            delays(removals.map(|(at, name)| (at, deleted(name)))),
            [None, held, held, held, None]
        );
    }

    #[test]
    fn failover_eviction_and_other_namespaces_are_not_delayed() {
        for other in [
            pod("ns", "db-1", "Running", "False"),
            pod("ns", "db-1", "Failed", "True"),
            pod("other", "db-1", "Succeeded", "False"),
        ] {
            let both_orders = [
                (0, other.clone()),
                (0, deleted("db-0")),
                (1000, deleted("db-0")),
                (1000, other),
            ];
            assert_eq!(delays(both_orders), [None; 4]);
        }
    }

    #[test]
    fn a_name_is_unused_until_its_removal_is_reported() {
        let (mut reuse, now, pod) = (NameReuse::default(), Instant::now(), deleted("db-0"));
        reuse.observe(None, Some(&pod), now);
        assert_eq!(reuse.delay(&ObjectKey::of(&pod.metadata), now), Some(DELAY));
    }

    #[test]
    fn expired_entries_are_dropped() {
        let (mut reuse, start) = (NameReuse::default(), Instant::now());
        for i in 0..1000 {
            let pod = pod(
                &format!("ns-{}", i / 2),
                &format!("db-{i}"),
                "Failed",
                "False",
            );
            let now = start + i * Duration::from_millis(100);
            reuse.observe(None, Some(&pod), now);
            reuse.observe(Some(&pod), None, now);
        }
        assert!(reuse.terminated.len() + reuse.removals.len() + reuse.free_at.len() <= 12);
    }
}
