//! Decides when a queue sheds load. A variant of CoDel.
//!
//! A burst, or a fixed number of clients, makes a queue that does not grow, and all of it is served. A queue that has not emptied for
//! an interval and still grows is overloaded. From then on it holds only what starts within a short delay.

use std::time::{Duration, Instant};

/// How long a burst may take to arrive. Overload also ends after this long without a refusal.
const INTERVAL: Duration = Duration::from_millis(600);
/// The delay of an overloaded queue.
const TARGET: Duration = Duration::from_millis(200);
/// Growth up to this, plus a quarter of the length, is taken as chance.
const GROWTH_MIN: u64 = 8;

/// What to do with work that cannot start now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Queue it.
    Wait,
    /// Refuse it.
    Refuse,
    /// Overload begins: refuse all that waits, and queue this.
    Flush,
}

/// The recent history of one queue.
#[derive(Debug, Default)]
pub struct Backlog {
    /// When the current interval began, and the starts until then.
    interval: Option<(Instant, u64)>,
    /// Starts per second in the last interval.
    rate: f64,
    phase: Phase,
}

#[derive(Debug, Default, Clone, Copy)]
enum Phase {
    #[default]
    Burst,
    /// `expected` is the count of starts that would keep up with arrivals. Work that gives up therefore counts as growth.
    Standing {
        expected: u64,
        tolerance: u64,
    },
    Overloaded {
        refused: Instant,
    },
}

impl Backlog {
    /// Judges an arrival behind `waiting` others. `started` counts all work that ever started, with or without a wait.
    pub fn arrive(&mut self, now: Instant, waiting: usize, started: u64) -> Verdict {
        let is_over = match self.phase {
            Phase::Overloaded { refused } => now.saturating_duration_since(refused) > INTERVAL,
            _ => waiting == 0,
        };
        if is_over {
            *self = Self::default();
        }
        let (began, before) = *self.interval.get_or_insert((now, started));
        let age = now.saturating_duration_since(began);
        if age >= INTERVAL {
            self.rate = started.saturating_sub(before) as f64 / age.as_secs_f64();
            self.interval = Some((now, started));
        }
        let is_long = waiting as f64 > self.rate * TARGET.as_secs_f64();
        match &mut self.phase {
            Phase::Burst if age >= INTERVAL => {
                self.phase = Phase::Standing {
                    expected: started,
                    tolerance: GROWTH_MIN + waiting as u64 / 4,
                };
            }
            Phase::Standing {
                expected,
                tolerance,
            } => {
                *expected += 1;
                if is_long && *expected > started + *tolerance {
                    self.phase = Phase::Overloaded { refused: now };
                    return Verdict::Flush;
                }
            }
            Phase::Overloaded { refused } if is_long => {
                *refused = now;
                return Verdict::Refuse;
            }
            _ => {}
        }
        Verdict::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    /// Serves 50 requests a second for 10 s. Returns how many started within a second, and how many were refused.
    fn simulate(patience_ms: u64, arrivals: impl Fn(u64, usize) -> usize) -> (usize, usize) {
        let (origin, mut backlog) = (Instant::now(), Backlog::default());
        let (mut queue, mut started, mut timely, mut refused) = (VecDeque::new(), 0, 0, 0);
        for ms in 0..10_000 {
            queue.retain(|arrived| ms - arrived < patience_ms);
            for _ in 0..arrivals(ms, queue.len()) {
                match backlog.arrive(origin + Duration::from_millis(ms), queue.len(), started) {
                    Verdict::Wait => queue.push_back(ms),
                    Verdict::Refuse => refused += 1,
                    Verdict::Flush => refused += std::mem::replace(&mut queue, [ms].into()).len(),
                }
            }
            if let Some(arrived) = queue.pop_front_if(|_| ms % 20 == 0) {
                started += 1;
                timely += usize::from(ms - arrived < 1_000);
            }
        }
        (timely, refused)
    }

    #[test]
    fn sustained_overload_is_refused_and_the_rest_starts_in_time() {
        for (every_ms, patience_ms) in [(10, 3_000), (4, 3_000), (2, 60_000), (4, 400)] {
            let (timely, refused) = simulate(patience_ms, |ms, _| usize::from(ms % every_ms == 0));
            assert!(timely == 500 && refused > 450, "{timely} {refused}");
        }
    }

    #[test]
    fn a_burst_beside_other_traffic_and_a_fixed_number_of_clients_are_served() {
        let burst = |ms, _| usize::from(ms < 200 || ms % 40 == 0);
        assert_eq!(simulate(60_000, burst).1, 0);
        assert_eq!(simulate(60_000, |_, waiting| 100 - waiting).1, 0);
    }
}
