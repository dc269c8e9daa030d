//! How long a Job waits before it replaces a pod that failed.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/job/#pod-backoff-failure-policy>

use std::time::Duration;

use jiff::Timestamp;

/// The delay after the first failure. It doubles with each consecutive failure.
const FIRST: Duration = Duration::from_secs(10);
const MOST: Duration = Duration::from_secs(600);

/// The failures since the last success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Backoff {
    failures: u32,
    last: Option<Timestamp>,
}

impl Backoff {
    /// The back-off after pods succeeded and failed at these times.
    pub(super) fn after(self, succeeded: &[Timestamp], failed: &[Timestamp]) -> Self {
        let success = succeeded.iter().max();
        let before = if success.is_some() {
            Self::default()
        } else {
            self
        };
        let since = failed
            .iter()
            .filter(|&failure| success.is_none_or(|success| failure > success));
        since.fold(before, |sum, &failure| Self {
            failures: sum.failures.saturating_add(1),
            last: sum.last.max(Some(failure)),
        })
    }

    /// How long is left until the next pod may be created.
    pub(super) fn left(self, now: Timestamp) -> Duration {
        self.last
            .map_or(Duration::ZERO, |last| left(self.failures, last, now))
    }
}

/// The remaining delay after `failures` consecutive failures, the latest at `last`.
pub(super) fn left(failures: u32, last: Timestamp, now: Timestamp) -> Duration {
    if failures == 0 {
        return Duration::ZERO;
    }
    let whole = euston_retry::exponential(FIRST, MOST, failures - 1);
    // A node's clock that is ahead of ours must not make the pause longer.
    let passed = crate::clock::waited(last, now);
    whole.saturating_sub(passed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::at;

    #[test]
    fn the_pause_doubles_with_every_failure_in_a_row() {
        for (failures, last, now, expect) in [
            (0, 0, 0, 0),
            (1, 0, 0, 10),
            (1, 0, 4, 6),
            (1, 0, 10, 0),
            (1, 0, 9999, 0),
            (2, 0, 0, 20),
            (6, 0, 0, 320),
            (7, 0, 0, 600),
            (u32::MAX, 0, 0, 600),
            (1, 1000, 0, 10),
        ] {
            let left = left(failures, at(last), at(now));
            assert_eq!(left.as_secs(), expect, "{failures} {last} {now}");
        }
    }

    #[test]
    fn a_success_starts_over() {
        let times = |seconds: &[i64]| seconds.iter().map(|&s| at(s)).collect::<Vec<_>>();
        let check =
            |before: Backoff, succeeded: &[i64], failed: &[i64], expect: (u32, Option<i64>)| {
                let after = before.after(&times(succeeded), &times(failed));
                assert_eq!(
                    (after.failures, after.last),
                    (expect.0, expect.1.map(at)),
                    "{succeeded:?} {failed:?}"
                );
                after
            };
        let none = Backoff::default();
        check(none, &[], &[], (0, None));
        let two = check(none, &[], &[5, 3], (2, Some(5)));
        check(two, &[], &[], (2, Some(5)));
        check(two, &[], &[9], (3, Some(9)));
        check(two, &[7], &[], (0, None));
        check(two, &[7], &[6, 8], (1, Some(8)));
        check(two, &[7, 1], &[7], (0, None));
    }
}
