//! The code that is in use or being prepared.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The lock makes concurrent callers wait for the first.
type Entry<T> = Arc<tokio::sync::Mutex<Weak<T>>>;

pub(super) struct Loaded<T>(Mutex<HashMap<blake3::Hash, Entry<T>>>);

impl<T> Loaded<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    pub(super) fn entry(&self, key: blake3::Hash) -> Entry<T> {
        let mut all = self.0.lock();
        // Each call adds at most one entry, so the map stays as small as the set in use.
        all.retain(|_, entry| Arc::strong_count(entry) > 1 || is_used(entry));
        Arc::clone(all.entry(key).or_default())
    }

    pub(super) fn contains(&self, key: &blake3::Hash) -> bool {
        self.0.lock().get(key).is_some_and(is_used)
    }
}

fn is_used<T>(entry: &Entry<T>) -> bool {
    entry.try_lock().map_or(true, |one| one.strong_count() > 0)
}
