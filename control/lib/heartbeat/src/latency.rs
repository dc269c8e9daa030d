//! The leader's estimate of how slow a node's heartbeats are.

use std::time::Duration;

use crate::EVERY;

/// Heartbeats that are remembered.
const WINDOW: usize = 32;
/// How many of them must be slow. One or two are a pause or an election, not a slow link or disk.
const SUSTAINED: usize = 3;
/// A longer interval is an interruption, and counts as this much.
const SAMPLE_MAX: Duration = Duration::from_secs(5);
/// Up to this interval, the default lease covers two consecutive heartbeats.
const NORMAL: Duration = Duration::from_millis(650);
/// What the network may add to the time that the leader measures for its confirmation.
const ROUND_TRIP: Duration = Duration::from_millis(300);

/// An agent sends its next heartbeat only after the response to the last one, so the interval between two shows the
/// latency of the whole path. Where the agent hedges, intervals are shorter, and the leader's own share is used.
#[derive(Debug, Default)]
pub(crate) struct Latency {
    millis: [u16; WINDOW],
    next: usize,
    /// The slowest confirmation since the last sample.
    confirmation: Duration,
    sustained: Duration,
}

impl Latency {
    /// The group took this long to confirm the leader for a heartbeat.
    pub(crate) fn confirmed(&mut self, took: Duration) {
        self.confirmation = self.confirmation.max(took);
    }

    /// A heartbeat arrived this long after the previous one.
    pub(crate) fn arrived(&mut self, interval: Duration) {
        let sample = interval.max(std::mem::take(&mut self.confirmation) + ROUND_TRIP);
        self.millis[self.next] = sample.min(SAMPLE_MAX).as_millis() as u16;
        self.next = (self.next + 1) % WINDOW;
        let mut sorted = self.millis;
        let (_, sustained, _) = sorted.select_nth_unstable(WINDOW - SUSTAINED);
        self.sustained = Duration::from_millis((*sustained).into());
    }

    /// What to add to timeouts for this node; zero on a healthy network.
    pub(crate) fn allowance(&self) -> Duration {
        match self.sustained > NORMAL {
            true => 2 * (self.sustained - EVERY),
            false => Duration::ZERO,
        }
    }

    /// The lease that covers two consecutive heartbeats, with a margin of one; zero on a healthy network.
    pub(crate) fn lease_needed(&self) -> Duration {
        match self.sustained > NORMAL {
            true => 3 * self.sustained,
            false => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sustained_latency_counts_and_it_is_forgotten() {
        let mut latency = Latency::default();
        let mut after = |count: usize, interval: u64, confirmation: u64| {
            for _ in 0..count {
                latency.confirmed(Duration::from_millis(confirmation));
                latency.arrived(Duration::from_millis(interval));
            }
            latency.lease_needed().as_millis()
        };
        assert_eq!(after(40, 510, 5), 0);
        assert_eq!(after(2, 60_000, 5), 0, "two interruptions");
        assert_eq!(after(1, 900, 5), 2700);
        assert_eq!(after(WINDOW, 500, 5), 0);
        assert_eq!(after(3, 300, 1000), 3900, "hedged, behind a slow disk");
    }
}
