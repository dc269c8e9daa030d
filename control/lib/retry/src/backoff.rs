//! Exponential delays.

use std::time::Duration;

/// `first * 2^doublings`, at most `max`.
pub fn exponential(first: Duration, max: Duration, doublings: u32) -> Duration {
    let factor = 2_u32.saturating_pow(doublings);
    first.saturating_mul(factor).min(max)
}

/// Doubling delays. Jitter shortens each at random, so that clients that failed together do not return together.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    most: Duration,
    jitter_percent: u32,
    failures: u32,
}

impl Backoff {
    /// Delays from `first` up to `most`, each shortened by up to a quarter.
    #[must_use]
    pub fn new(first: Duration, most: Duration) -> Self {
        Self::with_jitter(first, most, 25)
    }

    /// Delays from `first` up to `most`, without jitter.
    pub const fn exact(first: Duration, most: Duration) -> Self {
        Self::with_jitter(first, most, 0)
    }

    /// Delays from `first` up to `most`, each shortened by up to `percent`.
    pub const fn with_jitter(first: Duration, most: Duration, percent: u32) -> Self {
        Self {
            first,
            most,
            jitter_percent: percent,
            failures: 0,
        }
    }

    /// Starts over after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// The delay to wait after one more failure.
    pub fn next_delay(&mut self) -> Duration {
        let full = exponential(self.first, self.most, self.failures);
        self.failures = self.failures.saturating_add(1);
        full - rand::random_range(Duration::ZERO..=full / 100 * self.jitter_percent.min(100))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_the_cap() {
        let ms = Duration::from_millis;
        let delays = [0, 1, 4, 11, u32::MAX].map(|n| exponential(ms(5), ms(10_000), n));
        assert_eq!(delays, [5, 10, 80, 10_000, 10_000].map(ms));
    }

    #[test]
    fn jitter_only_shortens_and_reset_starts_over() {
        let ms = Duration::from_millis;
        for (mut backoff, quarters) in [
            (Backoff::exact(ms(100), ms(1000)), 4),
            (Backoff::new(ms(100), ms(1000)), 3),
            (Backoff::with_jitter(ms(100), ms(1000), 50), 2),
        ] {
            let full = [100, 200, 400, 800, 1000, 1000].map(ms);
            let delays = full.map(|_| backoff.next_delay());
            assert_eq!(delays == full, quarters == 4);
            for (delay, full) in delays.iter().zip(full) {
                assert!((full * quarters / 4..=full).contains(delay), "{delays:?}");
            }
            backoff.reset();
            assert!(backoff.next_delay() <= ms(100));
        }
    }
}
