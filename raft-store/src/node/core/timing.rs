//! Timeouts that follow the measured latency of network and disks.
//!
//! Heartbeats never wait for a disk, so detecting a dead leader depends on the network alone. An election also waits for
//! two syncs in sequence (the candidate's vote, then a voter's), so it gets more time. Each term that commits nothing
//! doubles both.

use std::time::Duration;

/// Round trips or syncs that a timeout allows for. One retransmitted TCP segment costs about two round trips, and each
/// sync of an election can queue behind another.
const MARGIN: u32 = 4;
/// Back-off stops at this factor.
const BACKOFF_FACTOR_MAX: u32 = 16;
/// Back-off does not raise a timeout beyond this.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Measurements do not raise a timeout beyond this.
const MEASURED_MAX: Duration = Duration::from_secs(60);
/// Round trips and syncs that a request may take: a failover, then the request itself, with a margin.
const REQUEST_STEPS: u32 = 16;
/// The shortest wait before a read or a query is sent again.
const RETRY_MIN: Duration = Duration::from_millis(100);
/// The shortest wait before a proposal is sent again. Proposals can be large.
const RESEND_MIN: Duration = Duration::from_millis(500);

/// The median of the last three samples: one outlier changes nothing, and a lasting change shows after two samples.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Estimate(Option<[Duration; 3]>);

impl Estimate {
    pub(super) fn add(&mut self, sample: Duration) {
        let [_, older, newer] = self.0.unwrap_or([sample; 3]);
        self.0 = Some([older, newer, sample]);
    }

    pub(super) fn get(&self) -> Option<Duration> {
        let mut samples = self.0?;
        samples.sort_unstable();
        Some(samples[1])
    }
}

/// What the timeouts of a member derive from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Timing {
    /// The configured election timeout.
    pub(super) minimum: Duration,
    /// To the most distant voter.
    pub(super) round_trip: Duration,
    /// Of the voter with the slowest disk.
    pub(super) sync: Duration,
    /// Consecutive terms that ended without a commit.
    pub(super) failed_terms: u64,
}

impl Timing {
    /// How long a leader may be silent, or without a quorum.
    pub(super) fn leader_timeout(&self) -> Duration {
        self.with_backoff(self.network())
    }

    /// How long an election or a leadership transfer may take.
    pub(super) fn election_timeout(&self) -> Duration {
        self.with_backoff(self.network() + measured(self.sync, MARGIN))
    }

    /// How long a request needs to survive a failover, in whole seconds.
    pub(super) fn request_timeout(&self) -> Duration {
        Duration::from_secs(measured(self.round_trip + self.sync, REQUEST_STEPS).as_secs())
    }

    /// When to send an unanswered read or query again. From a follower, it takes two round trips.
    pub(super) fn retry_after(&self) -> Duration {
        RETRY_MIN + measured(self.round_trip, 2)
    }

    /// When to send a proposal again that has not been applied.
    pub(super) fn resend_after(&self) -> Duration {
        RESEND_MIN + measured(self.round_trip + self.sync, MARGIN)
    }

    fn network(&self) -> Duration {
        self.minimum.max(measured(self.round_trip, MARGIN))
    }

    fn with_backoff(&self, timeout: Duration) -> Duration {
        let factor = BACKOFF_FACTOR_MAX.min(1 << self.failed_terms.min(16));
        timeout.max((timeout * factor).min(BACKOFF_MAX))
    }
}

fn measured(latency: Duration, times: u32) -> Duration {
    latency.saturating_mul(times).min(MEASURED_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn timeouts_follow_latency_and_back_off() {
        let check = |round_trip, sync, failed_terms, expect: [u64; 3]| {
            let timing = Timing {
                minimum: ms(200),
                round_trip: ms(round_trip),
                sync: ms(sync),
                failed_terms,
            };
            let found = [
                timing.leader_timeout(),
                timing.election_timeout(),
                timing.request_timeout(),
            ];
            assert_eq!(found, expect.map(ms), "{timing:?}");
        };
        check(1, 2, 0, [200, 208, 0]);
        check(1, 300, 0, [200, 1400, 4000]);
        check(300, 1000, 0, [1200, 5200, 20_000]);
        check(1, 0, 1, [400, 400, 0]);
        check(1, 0, u64::MAX, [3200, 3200, 0]);
        check(300, 1000, 3, [9600, 10_000, 20_000]);
        check(1, 5000, 3, [1600, 20_200, 60_000]);
    }

    #[test]
    fn an_estimate_ignores_one_outlier_and_follows_a_change() {
        let mut estimate = Estimate::default();
        assert_eq!(estimate.get(), None);
        for (sample, expect) in [(2, 2), (900, 2), (3, 3), (4, 4), (300, 4), (310, 300)] {
            estimate.add(ms(sample));
            assert_eq!(estimate.get(), Some(ms(expect)), "after {sample}");
        }
    }
}
