//! Remembers the `Retry-After` of registries (RFC 9110, 10.2.3), so that retries of many pods do
//! not extend a rate limit.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use parking_lot::Mutex;

use crate::Credential;

/// Longer delays are shortened to this, so that a wrong header does not block a registry for days.
const DELAY_MAX: Duration = Duration::from_secs(3600);
const ACCOUNTS_MAX: usize = 1024;

/// A registry's URL and a credential: rate limits apply per account.
pub(super) type Account = (String, Option<Credential>);

#[derive(Default)]
pub(super) struct Throttle(Mutex<HashMap<Account, (StatusCode, Instant)>>);

impl Throttle {
    /// Records the response's `Retry-After`, and returns whether it has one.
    pub(super) fn observe(
        &self,
        account: &Account,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> bool {
        let limited = matches!(
            status,
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
        );
        let header = headers.get(RETRY_AFTER).filter(|_| limited);
        let Some(delay) = header.and_then(|value| parse(value.to_str().ok()?, Timestamp::now()))
        else {
            return false;
        };
        let (mut accounts, now) = (self.0.lock(), Instant::now());
        accounts.retain(|_, (_, until)| *until > now);
        let has_room = accounts.len() < ACCOUNTS_MAX;
        if has_room {
            accounts.insert(account.clone(), (status, now + delay));
        }
        has_room
    }

    /// The remaining delay, and the status of the response that requested it.
    pub(super) fn remaining(&self, account: &Account) -> Option<(StatusCode, Duration)> {
        let (status, until) = *self.0.lock().get(account)?;
        Some((status, until.checked_duration_since(Instant::now())?))
    }
}

fn parse(value: &str, now: Timestamp) -> Option<Duration> {
    let delay = match value.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = DateTimeParser::new().parse_timestamp(value).ok()?;
            date.duration_since(now).try_into().unwrap_or_default()
        }
    };
    Some(delay.min(DELAY_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = "2024-05-01T10:00:00Z".parse().unwrap();
        for (value, seconds) in [
            ("120", Some(120)),
            ("18446744073709551615", Some(3600)),
            ("Wed, 01 May 2024 10:00:30 GMT", Some(30)),
            ("Wed, 01 May 2024 09:00:00 GMT", Some(0)),
            ("-1", None),
            ("", None),
        ] {
            assert_eq!(
                parse(value, now),
                seconds.map(Duration::from_secs),
                "{value}"
            );
        }
    }
}
