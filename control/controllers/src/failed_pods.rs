//! Exponential back-off for replacing pods that keep terminating on the same node or under the same
//! name.

use std::collections::HashMap;
use std::time::Duration;

use ahash::RandomState;
use euston_client::ObjectKey;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;

/// The first replacement is immediate. The second waits this long, and the delay then doubles, as
/// for daemon pods in Kubernetes.
const FIRST: Duration = Duration::from_secs(1);
const MOST: Duration = Duration::from_secs(15 * 60);

/// The back-off resets after this long without a failure, counted from the end of the last delay.
const FORGIVEN: Duration = Duration::from_secs(10 * 60);

#[derive(Clone, Debug)]
struct FailureRecord {
    /// Uid of the pod that ended last.
    uid: String,
    count: u32,
    at: Timestamp,
}

impl FailureRecord {
    fn delay(&self) -> Duration {
        match self.count {
            0 | 1 => Duration::ZERO,
            n => euston_retry::exponential(FIRST, MOST, n - 2),
        }
    }
}

/// The back-off state per owner and place. A place is a node or a replica's name. Bounded by the
/// places of existing owners.
#[derive(Default)]
pub(crate) struct FailedPodBackoff {
    places: Mutex<HashMap<ObjectKey, HashMap<String, FailureRecord>, RandomState>>,
}

impl FailedPodBackoff {
    /// Records that `pod` terminated at `place`, and returns the remaining delay for its
    /// replacement. Repeated calls for one pod count once.
    pub(crate) fn note(
        &self,
        key: &ObjectKey,
        place: &str,
        pod: &Pod,
        now: Timestamp,
    ) -> Option<Duration> {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let mut places = self.places.lock();
        let entry = places
            .entry(key.clone())
            .or_default()
            .entry(place.to_owned())
            .or_insert_with(|| FailureRecord {
                uid: String::new(),
                count: 0,
                at: now,
            });
        let since = |at: Timestamp| crate::clock::age(at, now);
        if entry.uid != uid {
            if since(entry.at) > entry.delay() + FORGIVEN {
                entry.count = 0;
            }
            entry.uid = uid.to_owned();
            entry.count = entry.count.saturating_add(1);
            entry.at = now;
        }
        let left = entry.delay().saturating_sub(since(entry.at));
        (!left.is_zero()).then_some(left)
    }

    /// Drops what is known about an owner that no longer exists.
    pub(crate) fn forget(&self, key: &ObjectKey) {
        self.places.lock().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::{at, pod};

    #[test]
    fn replacements_slow_down_and_are_forgiven() {
        let setbacks = FailedPodBackoff::default();
        let key = ObjectKey::new("ns", "log");
        // (pod, second, seconds that it waits)
        for (name, second, wait) in [
            ("a", 0, None),
            ("a", 0, None),
            ("b", 1, Some(1)),
            ("b", 2, None),
            ("c", 3, Some(2)),
            ("c", 4, Some(1)),
            ("d", 6, Some(4)),
            ("e", 20, Some(8)),
            ("f", 1000, None),
            ("g", 1001, Some(1)),
        ] {
            let left = setbacks.note(&key, "n1", &pod(name, false), at(second));
            assert_eq!(left.map(|left| left.as_secs()), wait, "{name} at {second}");
        }
        assert_eq!(setbacks.note(&key, "n2", &pod("x", false), at(1001)), None);
        setbacks.forget(&key);
        assert_eq!(setbacks.note(&key, "n1", &pod("h", false), at(1002)), None);
        for n in 0..100 {
            let left = setbacks.note(&key, "n1", &pod(&n.to_string(), false), at(1002));
            assert!(left.unwrap_or_default() <= MOST);
        }
    }
}
