//! Retention times exclude outages, because only a system clock tells how long those were.

use std::ops::Range;
use std::time::Duration;

use crate::policy::millis;

/// See [`euston_data_log::internal::LogTime`].
#[derive(Clone, Default)]
pub(crate) struct Outages {
    /// The oldest first.
    pub(crate) spans: Vec<Range<u64>>,
    pub(crate) measured_since: u64,
}

impl Outages {
    /// When something that was stored at `since` has been kept for `retention`.
    pub(crate) fn expiry(&self, since: u64, retention: Duration) -> u64 {
        let later = &self.spans[self.spans.partition_point(|span| span.end <= since)..];
        let mut end = since.saturating_add(millis(retention));
        for span in later {
            if span.start < end {
                end = end.saturating_add(span.end - span.start.max(since));
            }
        }
        end
    }

    /// As [`Self::expiry`], for what is then erased: the time under an earlier release does not count either.
    pub(crate) fn erasure(&self, since: u64, retention: Duration) -> u64 {
        self.expiry(since.max(self.measured_since), retention)
    }
}
