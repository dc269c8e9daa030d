//! Decides from the workers' recent throughput whether requests pass to and from them in batches.
//!
//! A busy worker never blocks, so each hand-over wakes another thread: for a request that leaves the gate, for its response, and
//! for the client's next request. In a batch, requests share those wake-ups.

use std::time::Duration;
use tokio::time::Instant;

/// The work that may wait in the workers' queue, where the gate cannot shed it.
const WINDOW: Duration = Duration::from_millis(50);
/// With fewer requests in a window, a time slice would have at most one response.
const FINISHED_MIN: usize = 16;
const BATCH_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Throughput {
    window_start: Option<Instant>,
    current: usize,
    previous: usize,
}

impl Throughput {
    pub(super) fn record_finish(&mut self) {
        self.current += 1;
    }

    pub(super) fn advance(&mut self, now: Instant) {
        let age = now.saturating_duration_since(*self.window_start.get_or_insert(now));
        if age >= WINDOW {
            let finished = std::mem::take(&mut self.current);
            self.previous = if age < WINDOW * 2 { finished } else { 0 };
            self.window_start = Some(now);
        }
    }

    /// The most requests in a batch; 0 unless the workers are fast.
    pub(super) fn batch_size(&self) -> usize {
        match self.previous {
            ..FINISHED_MIN => 0,
            finished => finished.min(BATCH_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_workers_that_were_fast_a_moment_ago_get_batches() {
        let (mut throughput, mut now) = (Throughput::default(), Instant::now());
        throughput.advance(now);
        for (finished, windows, size) in [
            (15, 1, 0),
            (20, 1, 20),
            (500, 1, BATCH_MAX),
            (0, 1, 0),
            (500, 2, 0),
        ] {
            (0..finished).for_each(|_| throughput.record_finish());
            now += WINDOW * windows;
            throughput.advance(now);
            assert_eq!(throughput.batch_size(), size, "{finished} in {windows}");
        }
    }
}
