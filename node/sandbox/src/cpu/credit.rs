//! Classifies containers as light or CPU-bound.
//!
//! The guests of a light container, which includes most servers, run as soon as they can. A
//! container that uses more than a tenth of a CPU beyond a short burst is CPU-bound: it shares the
//! remaining CPU time ([`crate::cpu::scheduler`]) on threads of lower priority, so that it does not
//! delay other containers' requests.
//!
//! A server with many short requests and no neighbours delays nothing, so it stays on the threads
//! of its connections. Moving it would cost two more wake-ups per request.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Credit accrues at one CPU second per this many seconds.
const RATE: u32 = 10;
/// The maximum credit and the maximum debt. A request may use this much CPU time before it has to
/// share. A container is light again after idling for `2 * MOST * RATE`.
const MOST: Duration = Duration::from_millis(10);
/// How long contention is remembered.
const LATELY: Duration = Duration::from_secs(1);

/// Detects whether several containers use the node's threads.
#[derive(Debug)]
pub(crate) struct Contention {
    begun: Instant,
    /// The container that ran last.
    last: AtomicU64,
    /// When `last` last changed, in milliseconds after `begun`.
    changed: AtomicU64,
}

impl Contention {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            begun: now,
            last: AtomicU64::new(u64::MAX),
            changed: AtomicU64::new(0),
        }
    }

    /// Records that a container runs. Returns whether another one ran recently.
    pub(crate) fn meets(&self, container: u64, now: Instant) -> bool {
        let now = now.saturating_duration_since(self.begun);
        let millis = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        if self.last.load(Ordering::Relaxed) != container {
            self.last.store(container, Ordering::Relaxed);
            self.changed.store(millis, Ordering::Relaxed);
        }
        let changed = Duration::from_millis(self.changed.load(Ordering::Relaxed));
        now.saturating_sub(changed) < LATELY
    }
}

/// A container's CPU credit, which accrues with time and is spent as CPU time.
#[derive(Debug)]
pub(crate) struct CpuCredit {
    large: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The balance above maximum debt, as of `at`.
    credit: Duration,
    at: Instant,
    /// When the container last could have delayed another one.
    in_the_way: Option<Instant>,
}

impl CpuCredit {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            large: AtomicBool::new(false),
            state: Mutex::new(State {
                credit: MOST * 2,
                at: now,
                in_the_way: None,
            }),
        }
    }

    /// Whether the container is CPU-bound and subject to fair scheduling.
    pub(crate) fn is_large(&self) -> bool {
        self.large.load(Ordering::Relaxed)
    }

    /// Records the CPU time used until `now`, and whether it could have delayed another container.
    /// Pass zero to check only whether the container is light again.
    pub(crate) fn eat(&self, now: Instant, used: Duration, in_the_way: bool) {
        let state = &mut *self.state.lock();
        let earned = now.saturating_duration_since(state.at) / RATE;
        state.credit = (state.credit + earned).min(MOST * 2);
        state.at = now.max(state.at);
        if in_the_way {
            state.in_the_way = Some(now);
        }
        let minds = |since: Instant| now.saturating_duration_since(since) < LATELY;
        let somebody_minds = state.in_the_way.is_some_and(minds);
        // Add credit before spending it, so that a pause clears the debt even if this call spends
        // again.
        if state.credit == MOST * 2 || !somebody_minds {
            self.large.store(false, Ordering::Relaxed);
        }
        state.credit = state.credit.saturating_sub(used);
        if state.credit < MOST && somebody_minds {
            self.large.store(true, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_uses_more_than_a_tenth_takes_turns() {
        let ms = Duration::from_millis;
        for (name, every, used, large) in [
            (
                "a server with light work",
                ms(1),
                Duration::from_micros(50),
                false,
            ),
            ("a tenth", ms(100), ms(9), false),
            ("a fifth", ms(10), ms(2), true),
            ("spinning", ms(1), ms(1), true),
        ] {
            let mut now = Instant::now();
            let appetite = CpuCredit::new(now);
            for _ in 0..1000 {
                now += every;
                appetite.eat(now, used, true);
            }
            assert_eq!(appetite.is_large(), large, "{name}");
            // A pause of a fifth of a second is enough, however long it was busy.
            appetite.eat(now + ms(201), Duration::ZERO, false);
            assert!(!appetite.is_large(), "{name}");
        }
    }

    #[test]
    fn who_is_in_nobodys_way_takes_no_turns() {
        let ms = Duration::from_millis;
        let mut now = Instant::now();
        let (appetite, company) = (CpuCredit::new(now), Contention::new(now));
        // Alone for three seconds, then another container runs once, then alone again.
        for (step, expect) in [(0, false), (1, true), (2, false)] {
            if step == 1 {
                assert!(company.meets(2, now));
            }
            for _ in 0..3000 {
                now += ms(1);
                appetite.eat(now, ms(1), company.meets(1, now));
                if step == 1 && appetite.is_large() {
                    break;
                }
            }
            assert_eq!(appetite.is_large(), expect, "{step}");
        }
    }
}
