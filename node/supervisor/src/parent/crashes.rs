//! When to start a crashed node again, and which workloads to hold back.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Crashes that a workload's code must have been running in. The node restarts without a delay after as many, so that it is
/// back before the servers move the workload to another node.
const REPEATS: u32 = 3;
/// The delay after the next crash. It doubles with each further one.
const DELAY_MIN: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(30);
/// A process that has run this long ends a crash loop.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// How long a workload is first held back. That doubles too.
const HOLD_MIN: Duration = Duration::from_secs(5 * 60);
const HOLD_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// A workload's crashes are forgotten when it has been allowed to run for this long without one.
const FORGET_AFTER: Duration = Duration::from_secs(60 * 60);
/// Workloads that are remembered. Further ones are not counted.
const SUSPECTS_MAX: usize = 4096;

struct Suspect {
    crashes: u32,
    held_until: Instant,
}

/// The recent crashes of a node. Workloads are known by the tags of [`euston_platform::activity`].
#[derive(Default)]
pub(super) struct Crashes {
    in_a_row: u32,
    suspects: HashMap<u64, Suspect>,
}

/// Zero for the first `free` of `count`, then doubling from `first`.
fn back_off(count: u32, free: u32, first: Duration, max: Duration) -> Duration {
    let doubled = |steps| euston_retry::exponential(first, max, steps);
    count.checked_sub(free + 1).map_or(Duration::ZERO, doubled)
}

impl Crashes {
    /// Records the crash of a process that has run for `lifetime`, with guests of `running`. Returns the delay of the next one.
    pub(super) fn record(&mut self, now: Instant, lifetime: Duration, running: &[u64]) -> Duration {
        self.suspects
            .retain(|_, one| now < one.held_until + FORGET_AFTER);
        for tag in running {
            let crashes = self
                .suspects
                .remove(tag)
                .map_or(0, |one| one.crashes)
                .saturating_add(1);
            let held_until = now + back_off(crashes, REPEATS - 1, HOLD_MIN, HOLD_MAX);
            if self.suspects.len() < SUSPECTS_MAX {
                self.suspects.insert(
                    *tag,
                    Suspect {
                        crashes,
                        held_until,
                    },
                );
            }
        }
        self.in_a_row = match lifetime < STABLE_AFTER {
            true => self.in_a_row.saturating_add(1),
            false => 1,
        };
        back_off(self.in_a_row, REPEATS, DELAY_MIN, DELAY_MAX)
    }

    /// The workloads that must not run, and for how long.
    pub(super) fn held_back(&self, now: Instant) -> Vec<(u64, Duration)> {
        let held = self.suspects.iter().filter(|(_, one)| now < one.held_until);
        held.map(|(tag, one)| (*tag, one.held_until - now))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_loop_backs_off_until_a_process_is_stable() {
        let (mut crashes, now) = (Crashes::default(), Instant::now());
        let mut delay = |lifetime| crashes.record(now, lifetime, &[]).as_millis();
        let delays: Vec<_> = (0..100).map(|_| delay(Duration::ZERO)).collect();
        assert_eq!(delays[..6], [0, 0, 0, 250, 500, 1000]);
        assert_eq!(delays[99], 30_000);
        assert_eq!(delay(STABLE_AFTER), 0);
    }

    #[test]
    fn only_a_workload_in_repeated_crashes_is_held_back() {
        let (mut crashes, mut now) = (Crashes::default(), Instant::now());
        let mut crash = |after: Duration, running: &[u64]| {
            now += after;
            crashes.record(now, after, running);
            crashes.held_back(now)
        };
        let second = Duration::from_secs(1);
        assert_eq!(crash(second, &[1, 2]), []);
        assert_eq!(crash(second, &[1, 3]), []);
        assert_eq!(crash(second, &[1, 2]), [(1, HOLD_MIN)]);
        assert_eq!(crash(HOLD_MIN, &[1]), [(1, 2 * HOLD_MIN)]);
        assert_eq!(crash(2 * HOLD_MIN + FORGET_AFTER, &[1, 2]), []);
    }
}
