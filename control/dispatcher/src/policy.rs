//! Retries. Times are milliseconds.

use std::time::Duration;

use euston_events::config::DeliveryPolicy;
use euston_retry::exponential;
use rand::Rng;

/// Events of a subscription that its record lists: those in flight, and some that wait.
pub(crate) const TAKEN_MAX: usize = 2048;
/// The delay of an event after its first 429, and the longest that doubling leads to.
const REFUSAL_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// The longest `Retry-After` that is honoured.
pub(crate) const RETRY_AFTER_MAX: u64 = 24 * 3_600_000;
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

/// The delay after an event has got this many responses with status 429.
pub(crate) fn refusal_delay(refusals: u32) -> u64 {
    let (first, max) = REFUSAL_DELAYS;
    millis(exponential(first, max, refusals.saturating_sub(1)))
}

/// Adds up to a fifth, so that events that failed together are not retried together.
pub(crate) fn with_jitter(delay: u64, random: &mut impl Rng) -> u64 {
    delay.saturating_add(random.random_range(0..=delay / 5))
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
}
