//! Retries and congestion control. Times are milliseconds.

use std::time::Duration;

use euston_events::config::DeliveryPolicy;
use euston_retry::exponential;

/// Events of a subscription that are in flight or wait for a retry. Later ones wait for these.
pub(crate) const TAKEN_MAX: usize = 1000;
const WINDOW_MIN: usize = 8;
const WINDOW_INITIAL: usize = 16;
/// A delivery that takes this much longer than twice the fastest one has waited in a queue.
const QUEUEING: u64 = 1000;
/// The longest delay that doubling leads to.
const BACKOFF_MAX: Duration = Duration::from_secs(3600);

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// What a response means, by Knative's data plane specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Delivered,
    Retry,
    Rejected,
}

/// `status` is 0 without a response.
pub(crate) fn verdict(status: u32) -> Verdict {
    match status {
        200..300 => Verdict::Delivered,
        404 | 408 | 409 | 429 => Verdict::Retry,
        100..500 => Verdict::Rejected,
        _ => Verdict::Retry,
    }
}

/// The delay after `attempts` failed ones; `None` if no retry is left.
pub(crate) fn backoff(policy: &DeliveryPolicy, attempts: u32) -> Option<u64> {
    let mut delay = policy.backoff_delay;
    if policy.is_exponential {
        delay = exponential(delay, BACKOFF_MAX.max(delay), attempts.saturating_sub(1));
    }
    (attempts <= policy.retries).then_some(millis(delay))
}

/// How many deliveries a subscription may have in flight. It grows until requests queue or fail, so that a backlog waits
/// here, where it has no timeout.
pub(crate) struct Window {
    pub(crate) size: usize,
    fastest: u64,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            size: WINDOW_INITIAL,
            fastest: u64::MAX,
        }
    }
}

impl Window {
    pub(crate) fn on_success(&mut self, took: u64, in_flight: usize, timeout: u64) {
        self.fastest = self.fastest.min(took);
        let queueing = QUEUEING.min(timeout / 4);
        let limit = (2 * self.fastest).min(self.fastest.midpoint(timeout)) + queueing;
        if took > limit {
            self.size = (self.size - 1).max(WINDOW_MIN);
        } else if 2 * in_flight >= self.size {
            self.size = (self.size + 1).min(TAKEN_MAX);
        }
    }

    pub(crate) fn on_failure(&mut self) {
        self.size = (self.size / 2).max(WINDOW_MIN);
    }

    /// How much of the backlog to keep in memory.
    pub(crate) fn buffer_bytes(&self) -> u64 {
        (self.size as u64 * 2048).min(512 << 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_follow_the_specification() {
        for (verdict_of_all, statuses) in [
            (Verdict::Delivered, &[200, 202, 204, 299][..]),
            (Verdict::Retry, &[0, 404, 408, 409, 429, 500, 503, 600]),
            (Verdict::Rejected, &[101, 301, 307, 400, 401, 403, 413]),
        ] {
            for status in statuses {
                assert_eq!(verdict(*status), verdict_of_all, "{status}");
            }
        }
    }

    #[test]
    fn the_delay_doubles_or_stays_until_the_retries_are_used_up() {
        let mut policy = DeliveryPolicy {
            retries: 3,
            backoff_delay: Duration::from_millis(200),
            is_exponential: true,
            timeout: Duration::from_secs(1),
            dead_letter_sink: None,
        };
        let delays = |policy: &DeliveryPolicy| [1, 2, 3, 4].map(|n| backoff(policy, n));
        assert_eq!(delays(&policy), [Some(200), Some(400), Some(800), None]);
        policy.retries = u32::MAX;
        assert_eq!(backoff(&policy, 500), Some(3_600_000));
        (policy.is_exponential, policy.retries) = (false, 2);
        assert_eq!(delays(&policy), [Some(200), Some(200), None, None]);
    }

    #[test]
    fn the_window_grows_until_requests_queue_or_fail() {
        let mut window = Window::default();
        window.on_success(5000, 1, 60_000);
        assert_eq!(window.size, WINDOW_INITIAL, "it was not used");
        (0..2000).for_each(|_| window.on_success(5000, window.size, 60_000));
        assert_eq!(window.size, TAKEN_MAX);
        window.on_failure();
        assert_eq!(window.size, TAKEN_MAX / 2);
        (0..2000).for_each(|_| window.on_success(12_000, window.size, 60_000));
        assert_eq!(window.size, WINDOW_MIN);
    }
}
