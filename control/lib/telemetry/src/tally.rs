//! Counts what became of a signal's records, and warns of those that are lost.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The least time between two warnings of one kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What became of the spans or log records of this process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Accepted by the collector.
    pub exported: u64,
    /// Dropped because the queue was full.
    pub queue_full: u64,
    /// Dropped because their export failed.
    pub export_failed: u64,
    /// Rejected by the collector in a partial success.
    pub rejected: u64,
}

/// Why records are lost: a field of [`Counts`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum Loss {
    QueueFull,
    ExportFailed,
    Rejected,
}

/// Limits how often a warning is logged.
#[derive(Default)]
pub(crate) struct Warning(Option<Instant>);

impl Warning {
    pub(crate) fn is_due(&mut self, now: Instant) -> bool {
        let is_due = self.0.is_none_or(|last| now - last >= WARNING_INTERVAL);
        if is_due {
            self.0 = Some(now);
        }
        is_due
    }
}

pub(crate) struct Tally {
    signal: &'static str,
    state: Mutex<(Counts, [Warning; 3])>,
}

impl Tally {
    pub(crate) fn new(signal: &'static str) -> Self {
        let state = Mutex::default();
        Self { signal, state }
    }

    pub(crate) fn counts(&self) -> Counts {
        self.state.lock().0
    }

    pub(crate) fn exported(&self, count: u64) {
        self.state.lock().0.exported += count;
    }

    pub(crate) fn lost(&self, loss: Loss, count: u64, cause: &str) {
        let mut state = self.state.lock();
        let (counts, [full, failed, rejected]) = &mut *state;
        let (total, warning, why) = match loss {
            Loss::QueueFull => (&mut counts.queue_full, full, "their queue is full"),
            Loss::ExportFailed => (&mut counts.export_failed, failed, "their export failed"),
            Loss::Rejected => (&mut counts.rejected, rejected, "the collector rejects them"),
        };
        *total += count;
        let (total, is_due) = (*total, warning.is_due(Instant::now()));
        drop(state);
        if is_due {
            tracing::warn!(total, cause, "dropping {}: {why}", self.signal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_repeated_once_a_minute() {
        let (mut warning, start) = (Warning::default(), Instant::now());
        let due = [0, 1, 59, 60, 119, 500].map(|s| warning.is_due(start + Duration::from_secs(s)));
        assert_eq!(due, [true, false, false, true, false, true]);
    }
}
