//! Remembers the `Retry-After` of registries (RFC 9110, 10.2.3), so that retries of many pods do
//! not extend a rate limit.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use http::StatusCode;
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
    /// Records a `Retry-After`.
    pub(super) fn record(&self, account: &Account, status: StatusCode, delay: Duration) {
        let (mut accounts, now) = (self.0.lock(), Instant::now());
        accounts.retain(|_, (_, until)| *until > now);
        if accounts.len() < ACCOUNTS_MAX {
            accounts.insert(account.clone(), (status, now + delay.min(DELAY_MAX)));
        }
    }

    /// The remaining delay, and the status of the response that requested it.
    pub(super) fn remaining(&self, account: &Account) -> Option<(StatusCode, Duration)> {
        let (status, until) = *self.0.lock().get(account)?;
        Some((status, until.checked_duration_since(Instant::now())?))
    }
}
