//! A container's recent resource usage, for metrics and autoscalers.
//!
//! The caller sets a mark at regular intervals. A reading covers the time from the second-to-last
//! mark until now, so it is current and spans at least one interval.

use std::time::{Duration, Instant};

/// What a container used over the last seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Recent {
    /// The length of the window.
    pub window: Duration,
    /// Its sandboxes' CPU time in the window.
    pub cpu_time: Duration,
    /// Its sandboxes' peak memory in the window. Requests can take less than a millisecond, so a
    /// single sample would say little.
    pub memory_bytes: u64,
}

impl Recent {
    /// Billionths of a CPU that it used on average.
    pub fn nano_cores(&self) -> u64 {
        let window = self.window.as_nanos().max(1);
        let nanos = self.cpu_time.as_nanos().saturating_mul(1_000_000_000) / window;
        u64::try_from(nanos).unwrap_or(u64::MAX)
    }
}

/// The last two marks of CPU and memory usage.
#[derive(Debug)]
pub struct Window {
    began: Instant,
    from: Mark,
    last: Mark,
    /// Peak memory between the two marks. `peak` covers the time before them.
    high: u64,
    peak: u64,
}

#[derive(Debug, Clone, Copy)]
struct Mark {
    at: Instant,
    cpu: Duration,
}

impl Window {
    /// Begins now, with nothing used.
    pub fn new(now: Instant) -> Self {
        let mark = Mark {
            at: now,
            cpu: Duration::ZERO,
        };
        Self {
            began: now,
            from: mark,
            last: mark,
            high: 0,
            peak: 0,
        }
    }

    /// When it was made.
    pub fn began(&self) -> Instant {
        self.began
    }

    /// The most memory ever; `high` is the highest since the last mark.
    pub(crate) fn peak(&self, high: u64) -> u64 {
        self.peak.max(self.high).max(high)
    }

    /// What was used lately. `cpu` is all CPU time since the beginning, `high` the highest memory since
    /// the last mark.
    pub fn read(&self, now: Instant, cpu: Duration, high: u64) -> Recent {
        Recent {
            window: now.saturating_duration_since(self.from.at),
            cpu_time: cpu.saturating_sub(self.from.cpu),
            memory_bytes: self.high.max(high),
        }
    }

    /// Sets a mark; the arguments are those of [`Window::read`].
    pub fn turn(&mut self, now: Instant, cpu: Duration, high: u64) {
        self.peak = self.peak.max(self.high);
        self.high = high;
        self.from = self.last;
        self.last = Mark { at: now, cpu };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_one_to_two_intervals_count() {
        let began = Instant::now();
        let s = Duration::from_secs;
        let mut window = Window::new(began);
        let check = |window: &Window, at, cpu, high, expect: (u64, u64, u64, u64)| {
            let got = window.read(began + s(at), s(cpu), high);
            let peak = window.peak(high);
            let got = (
                got.window.as_secs(),
                got.cpu_time.as_secs(),
                got.memory_bytes,
                peak,
            );
            assert_eq!(got, expect, "at {at} s");
        };
        check(&window, 4, 2, 7, (4, 2, 7, 7));
        window.turn(began + s(10), s(5), 9);
        check(&window, 12, 6, 1, (12, 6, 9, 9));
        window.turn(began + s(20), s(6), 3);
        check(&window, 25, 6, 1, (15, 1, 3, 9));
        window.turn(began + s(30), s(6), 1);
        check(&window, 35, 6, 0, (15, 0, 1, 9));
    }

    #[test]
    fn a_busy_cpu_is_a_billion_nano_cores() {
        for (window_ms, cpu_ms, expect) in [
            (1_000, 1_000, 1_000_000_000),
            (10_000, 25, 2_500_000),
            (0, 0, 0),
        ] {
            let recent = Recent {
                window: Duration::from_millis(window_ms),
                cpu_time: Duration::from_millis(cpu_ms),
                memory_bytes: 0,
            };
            assert_eq!(recent.nano_cores(), expect, "{recent:?}");
        }
    }
}
