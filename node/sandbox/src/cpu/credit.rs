//! Which containers run at once, and which take turns.
//!
//! A container that needs little CPU has its guests run as soon as they can: that is nearly every server, nearly always.
//! One that wants more than a tenth of a CPU for longer than a moment shares what the others leave ([`crate::cpu::scheduler`]), on
//! threads of lower priority. So whoever spins does not delay those who answer requests.
//!
//! A server with many short requests and no neighbours delays nobody, and stays where its connections are: from thread to thread
//! each request would take two wake-ups more.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// One CPU second of credit per so many seconds.
const RATE: u32 = 10;
/// The most credit, and the most debt: a request may take this much CPU time before others count, and a container is
/// itself again this long, times twice the rate, after it stopped spinning.
const MOST: Duration = Duration::from_millis(10);
/// How long somebody counts who ran, or who was in the way.
const LATELY: Duration = Duration::from_secs(1);

/// Whether containers have the node's threads to themselves.
#[derive(Debug)]
pub(crate) struct Contention {
    begun: Instant,
    /// The container that ran last.
    last: AtomicU64,
    /// When that was another one than before, in milliseconds after `begun`.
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

    /// Takes note that a container runs. True if others did lately.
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

/// How much a container eats. Credit grows with time, and is spent as CPU time.
#[derive(Debug)]
pub(crate) struct CpuCredit {
    large: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// CPU time from full debt up, and when that was right.
    credit: Duration,
    at: Instant,
    /// When it was last in somebody's way, or could have been.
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

    /// Whether it has to take turns.
    pub(crate) fn is_large(&self) -> bool {
        self.large.load(Ordering::Relaxed)
    }

    /// Takes note of CPU time that it used until `now`, and whether that could be in somebody's way; none to see whether it has
    /// calmed down.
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
        // First what was earned, then what was spent: a pause ends a debt even if this call spends again.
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
            // However long it was at it, a pause of a fifth of a second is enough.
            appetite.eat(now + ms(201), Duration::ZERO, false);
            assert!(!appetite.is_large(), "{name}");
        }
    }

    #[test]
    fn who_is_in_nobodys_way_takes_no_turns() {
        let ms = Duration::from_millis;
        let mut now = Instant::now();
        let (appetite, company) = (CpuCredit::new(now), Contention::new(now));
        // Alone for three seconds; somebody else runs once; alone again.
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
