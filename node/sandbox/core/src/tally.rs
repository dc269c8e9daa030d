//! A runtime's counters, for node metrics.

use crate::error::HandleError;
use std::sync::atomic::{AtomicU64, Ordering};

/// The outcome of a request to an HTTP container, up to the response head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The guest responded.
    Answered,
    /// The container was overloaded: 503 with `Retry-After`.
    Busy,
    /// The container was stopping.
    Stopped,
    /// A trap.
    Trapped,
    /// It exceeded the request timeout.
    TimedOut,
    /// It exceeded the memory limit.
    OutOfMemory,
    /// The guest, or the caller, broke the rules of HTTP.
    Bad,
    /// The node could not create a sandbox, because its volumes could not be opened.
    Unprepared,
}

impl Outcome {
    /// All of them, in the order of their numbers.
    const ALL: [Self; 8] = [
        Self::Answered,
        Self::Busy,
        Self::Stopped,
        Self::Trapped,
        Self::TimedOut,
        Self::OutOfMemory,
        Self::Bad,
        Self::Unprepared,
    ];

    /// The value of the metric label.
    pub fn name(self) -> &'static str {
        match self {
            Self::Answered => "answered",
            Self::Busy => "busy",
            Self::Stopped => "stopped",
            Self::Trapped => "trapped",
            Self::TimedOut => "timed-out",
            Self::OutOfMemory => "out-of-memory",
            Self::Bad => "bad",
            Self::Unprepared => "unprepared",
        }
    }

    fn of<T>(result: &Result<T, HandleError>) -> Self {
        match result {
            Ok(_) => Self::Answered,
            Err(HandleError::Busy { .. } | HandleError::NoMemory { .. }) => Self::Busy,
            Err(HandleError::Stopped) => Self::Stopped,
            Err(HandleError::Trap(_)) => Self::Trapped,
            Err(HandleError::Timeout(_)) => Self::TimedOut,
            Err(HandleError::OutOfMemory(_)) => Self::OutOfMemory,
            Err(HandleError::BadResponse(_) | HandleError::BadRequest(_)) => Self::Bad,
            Err(HandleError::Unprepared(_)) => Self::Unprepared,
        }
    }
}

/// Counters of one runtime; they only grow.
#[derive(Debug, Default)]
pub(crate) struct RuntimeMetrics {
    requests: [AtomicU64; Outcome::ALL.len()],
    /// Images whose code came from disk.
    pub(crate) loaded: AtomicU64,
    /// Images that were compiled.
    pub(crate) compiled: AtomicU64,
    /// Images whose code came from another machine.
    pub(crate) fetched: AtomicU64,
}

impl RuntimeMetrics {
    pub(crate) fn request<T>(&self, result: &Result<T, HandleError>) {
        self.requests[Outcome::of(result) as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn requests(&self) -> Vec<(Outcome, u64)> {
        let counts = self.requests.iter().map(|n| n.load(Ordering::Relaxed));
        Outcome::ALL.into_iter().zip(counts).collect()
    }
}

/// What all containers of a runtime use, and what it did since it started.
#[derive(Debug, Clone)]
pub struct RuntimeUsage {
    /// Sandboxes that are alive.
    pub sandboxes: u64,
    /// Guest memory that is held, in bytes.
    pub memory_bytes: u64,
    /// Requests by how they ended.
    pub requests: Vec<(Outcome, u64)>,
    /// Images whose compiled code came from disk.
    pub code_loaded: u64,
    /// Images that were compiled.
    pub code_compiled: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_outcome_has_its_own_count() {
        let tally = RuntimeMetrics::default();
        tally.request(&Ok(()));
        tally.request(&Err::<(), _>(HandleError::BadRequest(String::new())));
        let counts = tally.requests();
        assert!(
            counts
                .iter()
                .all(|(outcome, _)| Outcome::ALL[*outcome as usize] == *outcome)
        );
        let some: Vec<_> = counts.into_iter().filter(|(_, n)| *n > 0).collect();
        assert_eq!(some, [(Outcome::Answered, 1), (Outcome::Bad, 1)]);
    }
}
