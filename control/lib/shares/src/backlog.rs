//! Decides when a queue sheds load. A variant of CoDel.
//!
//! A burst, or a fixed number of clients, makes a queue that does not grow, and all of it is served. A queue that has not emptied for
//! an interval, is long and still grows is overloaded. From then on it holds only what starts within a short delay.

use std::time::{Duration, Instant};

/// How long a burst may take to arrive. Overload also ends after this long without a refusal.
const INTERVAL: Duration = Duration::from_millis(600);
/// The expected delay from which a growing queue is overloaded.
const DELAY_MAX: Duration = Duration::from_millis(700);
/// A gap between arrivals counts for at most this long. What arrives after a stall of the process is then a burst, and the stall does
/// not lower the measured rate.
const GAP_MAX: Duration = Duration::from_millis(100);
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
    last_arrival: Option<Instant>,
    /// The age of the current interval, and the starts before it.
    interval: Option<(Duration, u64)>,
    /// Starts per second in the last interval.
    rate: f64,
    phase: Phase,
}

#[derive(Debug, Default, Clone, Copy)]
enum Phase {
    #[default]
    Burst,
    /// `expected` is the count of starts that would empty the queue. Work that gives up therefore counts as growth.
    Standing {
        expected: u64,
        tolerated: u64,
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
        let last = self.last_arrival.replace(now).unwrap_or(now);
        let (age, before) = self.interval.get_or_insert((Duration::ZERO, started));
        *age += now.saturating_duration_since(last).min(GAP_MAX);
        let has_ended = *age >= INTERVAL;
        if has_ended {
            self.rate = started.saturating_sub(*before) as f64 / age.as_secs_f64();
            self.interval = Some((Duration::ZERO, started));
        }
        let waiting = waiting as u64;
        let exceeds =
            |length: u64, delay: Duration| length as f64 > self.rate * delay.as_secs_f64();
        match &mut self.phase {
            Phase::Burst if has_ended => {
                self.phase = Phase::Standing {
                    expected: started + waiting,
                    tolerated: waiting + waiting / 4 + GROWTH_MIN,
                };
            }
            Phase::Standing {
                expected,
                tolerated,
            } => {
                *expected += 1;
                let length = expected.saturating_sub(started);
                if length > *tolerated && exceeds(length, DELAY_MAX) && exceeds(waiting, TARGET) {
                    self.phase = Phase::Overloaded { refused: now };
                    return Verdict::Flush;
                }
            }
            Phase::Overloaded { refused } if exceeds(waiting, TARGET) => {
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

    #[test]
    fn a_queue_that_grows_to_half_a_second_is_served() {
        let clients = |ms| if ms < 2_000 { 3 } else { 25 };
        assert_eq!(
            simulate(60_000, |ms, waiting| clients(ms) - waiting),
            (500, 0)
        );
    }

    #[test]
    fn what_arrives_after_a_stall_is_a_burst() {
        let (origin, mut backlog) = (Instant::now(), Backlog::default());
        for waiting in 0..200 {
            let now = origin + Duration::from_secs(u64::from(waiting > 2));
            assert_eq!(backlog.arrive(now, waiting, 0), Verdict::Wait);
        }
    }
}
