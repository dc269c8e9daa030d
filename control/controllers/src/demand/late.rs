//! Notices requests that the last pods serve after their Deployment was scaled to zero.
//!
//! A node reports that a pod is needed once it knows that the pods are terminating. Requests before that, and those that it
//! had not yet reported at the time of the decision, show only as a higher request count.

use std::collections::HashMap;
use std::time::Duration;

use euston_client::ObjectKey;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::feed::Total;

/// How long the count is watched: a pod keeps serving for up to 5 s, and nodes report once a second.
const WATCHED_FOR: Duration = Duration::from_secs(10);

/// The Deployments that were scaled to zero recently, with the time and the totals of that decision.
#[derive(Default)]
pub(super) struct LateRequests(Mutex<HashMap<ObjectKey, (Instant, Total)>>);

impl LateRequests {
    /// Records that a Deployment was scaled to `replicas` because of `total`.
    pub(super) fn scaled(&self, key: &ObjectKey, replicas: u32, total: Total, now: Instant) {
        let mut watched = self.0.lock();
        watched.retain(|other, (at, _)| other != key && now - *at < 2 * WATCHED_FOR);
        if replicas == 0 {
            watched.insert(key.clone(), (now, total));
        }
    }

    /// Counts one request as held if any has come since the Deployment was scaled to zero. Returns whether it is still watched.
    pub(super) fn count(&self, key: &ObjectKey, total: &mut Total, now: Instant) -> bool {
        let mut watched = self.0.lock();
        let Some((at, before)) = watched.get(key) else {
            return false;
        };
        if total.has_requests_since(before) {
            (total.held, total.active) = (total.held.max(1), total.active.max(1));
        }
        let is_watched = now - *at < WATCHED_FOR;
        if !is_watched {
            watched.remove(key);
        }
        is_watched
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_ended_after_the_decision_counts_as_held() {
        let total = |requests| Total {
            sums: [("n1".to_owned(), [0, requests])].into(),
            ..Total::default()
        };
        let (late, key, start) = (
            LateRequests::default(),
            ObjectKey::new("a", "web"),
            Instant::now(),
        );
        let check = |requests, seconds, expect: (u64, bool)| {
            let mut total = total(requests);
            let is_watched = late.count(&key, &mut total, start + Duration::from_secs(seconds));
            assert_eq!(
                (total.held, is_watched),
                expect,
                "{requests} after {seconds} s"
            );
        };
        check(8, 0, (0, false));
        late.scaled(&key, 0, total(7), start);
        check(7, 1, (0, true));
        check(8, 2, (1, true));
        // The node has restarted.
        check(0, 3, (0, true));
        check(7, 10, (0, false));
        check(8, 11, (0, false));
        late.scaled(&key, 0, total(7), start);
        late.scaled(&key, 2, total(8), start);
        check(9, 1, (0, false));
    }
}
