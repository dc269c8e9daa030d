//! Back-off for pods that fail immediately, for example because a node rejects them or they fill
//! their disk. Kubernetes replaces them without delay, which can leave thousands of evicted pods.
//! Here the delay grows with each failure. Does no I/O.

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use crate::pods;

/// Older failures are ignored.
const REMEMBERED: SignedDuration = SignedDuration::from_mins(10);
/// The delay before the third consecutive pod. It doubles with each further one.
const FIRST: Duration = Duration::from_secs(1);
/// The maximum delay. It is short because the cause may have gone away.
const MOST: Duration = Duration::from_secs(30);

/// How much longer the owner of `owned` has to wait for a new pod.
pub(super) fn pause(owned: &[Arc<Pod>], now: Timestamp) -> Option<Duration> {
    let failed = owned.iter().filter(|pod| pods::phase(pod) == "Failed");
    let mut lives: Vec<(Timestamp, Timestamp)> = failed
        .filter_map(|pod| {
            let born = pod.metadata.creation_timestamp.as_ref()?.0;
            Some((pods::finished_at(pod).max(born), born))
        })
        .filter(|(end, _)| now.duration_since(*end) < REMEMBERED)
        .collect();
    lives.sort_unstable();
    // Count only pods created after the previous failure, so that many pods lost with one node
    // count once.
    let (mut in_a_row, mut last) = (0u32, None::<Timestamp>);
    for (end, born) in lives {
        if last.is_none_or(|last| born > last) {
            (in_a_row, last) = (in_a_row + 1, Some(end));
        }
    }
    let wait = euston_retry::exponential(FIRST, MOST, in_a_row.checked_sub(2)?);
    let passed = crate::clock::waited(last?, now);
    Some(wait.saturating_sub(passed)).filter(|left| !left.is_zero())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::{at, pod};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    #[test]
    fn the_more_pods_fail_one_after_the_other_the_later_comes_the_next() {
        // (when each began and ended, now) -> seconds to wait
        for (lives, now, expect) in [
            (vec![], 0, None),
            (vec![(0, 0)], 0, None),
            // A node was lost.
            (vec![(0, 50); 40], 50, None),
            (vec![(0, 0); 40], 0, None),
            (vec![(0, 0), (1, 1)], 1, Some(1)),
            (vec![(0, 0), (1, 1)], 2, None),
            (vec![(0, 0), (1, 1), (2, 3)], 3, Some(2)),
            (vec![(2, 3), (0, 0), (1, 1), (6, 7)], 8, Some(3)),
            (
                (0..50).map(|n| (n * 10, n * 10 + 1)).collect(),
                491,
                Some(30),
            ),
            ((0..50).map(|n| (n * 10, n * 10 + 1)).collect(), 1200, None),
            // Each pod ran for a long time.
            (vec![(0, 500), (501, 1000), (1001, 1500)], 1500, Some(1)),
        ] {
            let failed = |(born, end): &(i64, i64)| {
                let mut pod = pod("p", false);
                pod.metadata.creation_timestamp = Some(Time(at(*born)));
                let status = pod.status.as_mut().unwrap();
                status.phase = Some("Failed".to_owned());
                status.conditions.as_mut().unwrap()[0].last_transition_time = Some(Time(at(*end)));
                Arc::new(pod)
            };
            let pods: Vec<_> = lives.iter().map(failed).collect();
            let left = pause(&pods, at(now)).map(|left| left.as_secs());
            assert_eq!(left, expect, "{lives:?} at {now}");
        }
    }
}
