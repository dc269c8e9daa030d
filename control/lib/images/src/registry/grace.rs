//! How long a blob that no image refers to is kept.
//!
//! The period is measured on the monotonic clock, and begins again when the registry opens. So neither a wrong wall clock
//! nor a short run with the wrong index removes a blob.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Digest;

pub(super) struct Grace {
    period: Duration,
    opened: Instant,
    /// When each blob was last needed.
    needed: Mutex<HashMap<Digest, Instant>>,
}

impl Grace {
    pub(super) fn new(period: Duration) -> Self {
        Self {
            period,
            opened: Instant::now(),
            needed: Mutex::default(),
        }
    }

    pub(super) fn restart(&self, digest: Digest) {
        self.needed.lock().insert(digest, Instant::now());
    }

    /// `digest` is `None` for a file that is no blob.
    pub(super) fn is_over(&self, digest: Option<Digest>, now: Instant) -> bool {
        let needed = digest.and_then(|digest| self.needed.lock().get(&digest).copied());
        now - needed.unwrap_or(self.opened) > self.period
    }

    pub(super) fn forget_ended(&self, now: Instant) {
        self.needed
            .lock()
            .retain(|_, needed| now - *needed <= self.period);
    }
}
