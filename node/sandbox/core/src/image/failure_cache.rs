//! Caches compilation failures, so that a retry fails immediately instead of repeating the work.

use crate::error::ImageError;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Failures expire, because the machine may have caused them. Pods retry at least every 5 minutes.
const KEPT: Duration = Duration::from_secs(60 * 60);
/// Above this many entries, the oldest is dropped, which only costs another attempt.
const MOST: usize = 1_024;

#[derive(Default)]
pub(crate) struct CompileFailureCache(Mutex<HashMap<blake3::Hash, (Instant, ImageError)>>);

impl CompileFailureCache {
    /// Why the binary with that digest cannot be compiled, if it was tried lately.
    pub(crate) fn of(&self, digest: &blake3::Hash) -> Option<ImageError> {
        let refused = self.0.lock();
        let (since, error) = refused.get(digest)?;
        (since.elapsed() < KEPT).then(|| error.clone())
    }

    /// Records a failure, unless it may be transient.
    pub(crate) fn note(&self, digest: blake3::Hash, error: &ImageError) {
        if matches!(error, ImageError::Io { .. }) {
            return;
        }
        let mut refused = self.0.lock();
        if refused.len() >= MOST {
            let oldest = refused.iter().min_by_key(|(_, (since, _))| *since);
            if let Some(oldest) = oldest.map(|(digest, _)| *digest) {
                refused.remove(&oldest);
            }
        }
        refused.insert(digest, (Instant::now(), error.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_lasts_is_noted_and_not_without_end() {
        let refusals = CompileFailureCache::default();
        let digest = |number: usize| blake3::hash(&number.to_le_bytes());
        let reason = || "a reason".to_owned();
        refusals.note(digest(0), &ImageError::Io { reason: reason() });
        assert!(refusals.of(&digest(0)).is_none());
        for number in 0..=MOST {
            refusals.note(digest(number), &ImageError::Compile { reason: reason() });
        }
        assert!(refusals.of(&digest(MOST)).is_some());
        assert_eq!(refusals.0.lock().len(), MOST);
    }
}
