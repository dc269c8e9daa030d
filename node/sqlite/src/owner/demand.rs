//! When an owner releases a database. Pure.

use std::time::{Duration, Instant};

/// The most that a database's size multiplies its idle timeout by.
const FACTOR_MAX: u64 = 60;
/// The size that adds one idle timeout. A larger database takes longer to download again.
const BYTES_PER_FACTOR: f64 = (10 << 20) as f64;
/// A call is recent for this fraction of the time after which the database is released.
const RECENT_DIVISOR: u32 = 10;

/// Where a call comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Local,
    /// The ID of a link from another node.
    Link(u64),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Demand {
    pub(crate) used: Instant,
    /// The origin of all calls since `since`.
    origin: Origin,
    since: Instant,
}

impl Demand {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            used: now,
            origin: Origin::Local,
            since: now,
        }
    }

    pub(crate) fn record(&mut self, origin: Origin, now: Instant) {
        if origin != self.origin {
            (self.origin, self.since) = (origin, now);
        }
        self.used = now;
    }

    /// Whether the database is unused, or another node would be a better owner.
    pub(crate) fn has_left(&self, now: Instant, idle_timeout: Duration, size: u64) -> bool {
        let patience = patience(idle_timeout, size);
        now.saturating_duration_since(self.used) >= patience
            || self.origin != Origin::Local && self.used - self.since >= patience
    }

    /// Whether the last call was so recent that the database should stay, also if another node cannot reach this one.
    pub(crate) fn is_recent(&self, now: Instant, idle_timeout: Duration, size: u64) -> bool {
        now.saturating_duration_since(self.used) < patience(idle_timeout, size) / RECENT_DIVISOR
    }
}

fn patience(idle_timeout: Duration, size: u64) -> Duration {
    idle_timeout.mul_f64((1.0 + size as f64 / BYTES_PER_FACTOR).min(FACTOR_MAX as f64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use Origin::{Link, Local};

    #[test]
    fn a_database_is_released_when_it_is_idle_or_used_by_one_other_node() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (calls, now, size, expect) in [
            (&[][..], 9, 0, false),
            (&[], 10, 0, true),
            (&[], 19, 10 << 20, false),
            (&[], 600, u64::MAX, true),
            (&[(1, Local), (20, Local)], 20, 0, false),
            (&[(1, Link(1)), (11, Link(1))], 11, 0, true),
            (&[(1, Link(1)), (5, Link(2)), (11, Link(1))], 11, 0, false),
        ] {
            let mut demand = Demand::new(start);
            for (time, origin) in calls {
                demand.record(*origin, at(*time));
            }
            let has_left = demand.has_left(at(now), Duration::from_secs(10), size);
            assert_eq!(has_left, expect, "{calls:?} {now}");
        }
    }
}
