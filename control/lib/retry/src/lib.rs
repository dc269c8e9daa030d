//! Exponential back-off, and the retry rule for outside services: which statuses are transient, how long to wait, and when to stop.
//!
//! The crate does no I/O. A caller sends its request, and after a transient failure sleeps for [`Attempts::next_delay`].

mod backoff;

use std::time::{Duration, SystemTime};

use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};

pub use backoff::{Backoff, exponential};

/// Whether a request that got this status can succeed if it is repeated unchanged.
pub fn is_transient(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502 | 503 | 504)
}

/// The delay that a `Retry-After` header requests, in seconds or as a date (RFC 9110, 10.2.3). A date in the past is zero.
pub fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit()) {
        // The upper bound keeps the sum with any clock representable.
        let seconds = value.parse().unwrap_or(u32::MAX);
        return Some(Duration::from_secs(seconds.into()));
    }
    let date = httpdate::parse_http_date(value).ok()?;
    Some(date.duration_since(now).unwrap_or_default())
}

/// The bounds of one request's retries.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// The number of attempts, including the first.
    pub attempts: u32,
    /// The back-off after the first failure. It doubles with each further one.
    pub first: Duration,
    /// The longest back-off.
    pub max: Duration,
    /// A request fails instead of waiting for a longer `Retry-After`.
    pub max_retry_after: Duration,
}

impl Policy {
    /// Suits a request that a command is waiting for.
    pub const DEFAULT: Self = Self {
        attempts: 5,
        first: Duration::from_millis(200),
        max: Duration::from_secs(20),
        max_retry_after: Duration::from_secs(60),
    };

    /// Starts counting the attempts of one request.
    pub fn start(self) -> Attempts {
        Attempts {
            policy: self,
            failures: 0,
        }
    }

    /// The wait after `failures` failures. `jitter` is between 0 and 1, and shortens the back-off by up to half, so that clients
    /// that failed together do not return together.
    fn delay(self, failures: u32, retry_after: Option<Duration>, jitter: f64) -> Option<Duration> {
        let requested = retry_after.unwrap_or_default();
        if failures >= self.attempts || requested > self.max_retry_after {
            return None;
        }
        let backoff = exponential(self.first, self.max, failures.saturating_sub(1));
        Some(requested.max(backoff - (backoff / 2).mul_f64(jitter)))
    }
}

/// The failures of one request so far.
#[derive(Clone, Debug)]
pub struct Attempts {
    policy: Policy,
    failures: u32,
}

impl Attempts {
    /// Records a failure, and returns the wait before the next attempt, which is at least `retry_after`. `None` ends the request:
    /// the attempts are used up, or `retry_after` exceeds the policy's limit.
    pub fn next_delay(&mut self, retry_after: Option<Duration>) -> Option<Duration> {
        self.failures = self.failures.saturating_add(1);
        self.policy
            .delay(self.failures, retry_after, rand::random())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        // 2024-05-01T10:00:00Z
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_714_557_600);
        for (value, seconds) in [
            ("120", Some(120)),
            ("99999999999999999999999", Some(u32::MAX.into())),
            ("Wed, 01 May 2024 10:00:30 GMT", Some(30)),
            ("Wednesday, 01-May-24 10:00:30 GMT", Some(30)),
            ("Wed May  1 10:00:30 2024", Some(30)),
            ("Wed, 01 May 2024 09:00:00 GMT", Some(0)),
            ("-1", None),
            ("+1", None),
            ("1.5", None),
            ("", None),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]);
            let expected = seconds.map(Duration::from_secs);
            assert_eq!(retry_after(&headers, now), expected, "{value}");
        }
    }

    #[test]
    fn back_off_doubles_up_to_its_limit_and_ends() {
        let policy = Policy {
            max: Duration::from_millis(1000),
            ..Policy::DEFAULT
        };
        let delays = |jitter| -> Vec<_> {
            (1..10)
                .map_while(|failures| policy.delay(failures, None, jitter))
                .map(|delay| delay.as_millis())
                .collect()
        };
        assert_eq!(delays(0.0), [200, 400, 800, 1000]);
        assert_eq!(delays(1.0), [100, 200, 400, 500]);
        let unbounded = Policy {
            attempts: u32::MAX,
            ..policy
        };
        assert_eq!(unbounded.delay(1_000_000, None, 0.0), Some(policy.max));
    }

    #[test]
    fn retry_after_is_never_shortened() {
        let next = |seconds| {
            let requested = Some(Duration::from_secs(seconds));
            Policy::DEFAULT.start().next_delay(requested)
        };
        assert_eq!(next(60), Some(Duration::from_secs(60)));
        assert_eq!(next(61), None);
        assert!(next(0).unwrap() >= Duration::from_millis(100));
    }
}
