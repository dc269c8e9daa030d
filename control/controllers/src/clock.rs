//! The cluster time, and the ages of its timestamps. The difference of two timestamps would include a jump of the clock.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

#[cfg(test)]
use crate::sim::time as source;
#[cfg(not(test))]
use euston_clock as source;

/// A schedule waits for a clock that was set back by up to this much, and so repeats no run.
pub(crate) const SETBACK_SECONDS_MAX: i64 = 60;
/// With more, the waits of [`waited`] begin again.
const FUTURE_STAMPS_MAX: usize = 65_536;
const JUMP_CHECK: Duration = Duration::from_secs(5);

/// The cluster time, or in simulations a clock that follows tokio's paused time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock;

impl Clock {
    pub(crate) fn now(self) -> Timestamp {
        source::now()
    }

    /// Calls `act` after each jump, which timers do not follow. Never returns.
    pub(crate) async fn on_jump(self, act: impl Fn()) {
        let mut before = (self.now(), tokio::time::Instant::now());
        loop {
            tokio::time::sleep(JUMP_CHECK).await;
            let after = (self.now(), tokio::time::Instant::now());
            let moved = after.0.duration_since(before.0).as_secs_f64();
            if (moved - (after.1 - before.1).as_secs_f64()).abs() > 1.0 {
                act();
            }
            before = after;
        }
    }
}

/// The time that has certainly passed since a server wrote `stamp`. For decisions that delete or fail something.
pub(crate) fn age(stamp: Timestamp, now: Timestamp) -> Duration {
    source::known_age(stamp, now).unwrap_or_default()
}

/// [`age`], for milliseconds since 1970.
pub(crate) fn age_of_millis(stamp: i64, now: Timestamp) -> Duration {
    age(Timestamp::from_millisecond(stamp).unwrap_or(now), now)
}

/// What the time would be if it had not jumped since `stamp`, but not later than it is.
pub(crate) fn without_jumps(stamp: Timestamp, now: Timestamp) -> Timestamp {
    now.min(stamp.checked_add(age(stamp, now)).unwrap_or(now))
}

/// As [`age`], for delays that begin at a node's timestamp. One in the future counts from when it was first seen.
pub(crate) fn waited(stamp: Timestamp, now: Timestamp) -> Duration {
    let known = source::known_age(stamp, now);
    let seen = with_first_seen(|all| match known {
        Some(_) => all.get(&stamp).copied(),
        None => {
            if all.len() >= FUTURE_STAMPS_MAX {
                all.clear();
            }
            Some(*all.entry(stamp).or_insert(now))
        }
    });
    known.max(seen.map(|at| age(at, now))).unwrap_or_default()
}

/// When each future timestamp was first seen.
pub(crate) type FirstSeen = BTreeMap<Timestamp, Timestamp>;

#[cfg(test)]
use source::with_first_seen;

#[cfg(not(test))]
fn with_first_seen<T>(act: impl FnOnce(&mut FirstSeen) -> T) -> T {
    static ALL: parking_lot::Mutex<FirstSeen> = parking_lot::Mutex::new(FirstSeen::new());
    act(&mut ALL.lock())
}
