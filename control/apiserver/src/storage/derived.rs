//! Data derived from the objects of some caches, such as an index or a graph.
//!
//! It is updated on access, not by a task, so it is never behind the caches and costs nothing while
//! unused. If nothing has changed, an access costs a comparison of counters and a shared lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};

use super::cache::{ResourceCache, WatchCursor};
use super::{Entry, ObjectKey};

/// Changes taken in at a time, so that the cache's lock is not held for long.
const STEP: usize = 1_024;

/// A value that is derived incrementally from objects.
pub trait Derive: Default + Send + Sync {
    /// Applies an object of the cache with index `source`; `None` if it was deleted.
    fn take(&mut self, source: usize, key: &ObjectKey, object: Option<&Entry>);
}

/// A [`Derive`] and the caches that it is derived from.
pub struct Derived<T> {
    sources: Vec<Arc<ResourceCache>>,
    /// How far each cache was followed.
    seen: Vec<AtomicU64>,
    state: RwLock<State<T>>,
}

struct State<T> {
    value: T,
    cursors: Vec<WatchCursor>,
}

impl<T: Derive> Derived<T> {
    /// Builds the value from the current contents of `sources`.
    pub fn new(sources: Vec<Arc<ResourceCache>>) -> Self {
        let seen = sources.iter().map(|_| AtomicU64::new(0)).collect();
        let derived = Derived {
            seen,
            state: RwLock::new(State {
                value: T::default(),
                cursors: Vec::new(),
            }),
            sources,
        };
        derived.rebuild(&mut derived.state.write());
        derived
    }

    /// The value, updated with every change that the caches hold.
    pub fn now(&self) -> MappedRwLockReadGuard<'_, T> {
        if !self.is_current() {
            self.catch_up();
        }
        RwLockReadGuard::map(self.state.read(), |state| &state.value)
    }

    fn is_current(&self) -> bool {
        let mut both = self.sources.iter().zip(&self.seen);
        both.all(|(cache, seen)| cache.head() == seen.load(Ordering::Acquire))
    }

    fn catch_up(&self) {
        let mut state = self.state.write();
        for source in 0..self.sources.len() {
            let head = self.sources[source].head();
            if head == self.seen[source].load(Ordering::Acquire) {
                continue;
            }
            if !self.follow(source, &mut state) {
                self.rebuild(&mut state);
                return;
            }
            self.seen[source].store(head, Ordering::Release);
        }
    }

    /// Applies new changes; false if some have already left the cache's ring.
    fn follow(&self, source: usize, state: &mut State<T>) -> bool {
        loop {
            let cursor = &mut state.cursors[source];
            let Ok((changes, _)) = self.sources[source].changes(cursor, STEP, usize::MAX) else {
                return false;
            };
            if changes.is_empty() {
                return true;
            }
            for change in changes {
                if let Some(entry) = change.new.as_ref().or(change.old.as_ref()) {
                    state.value.take(source, &entry.key, change.new.as_deref());
                }
            }
        }
    }

    fn rebuild(&self, state: &mut State<T>) {
        state.value = T::default();
        state.cursors.clear();
        for (source, cache) in self.sources.iter().enumerate() {
            // Read the head first: a concurrent change then only causes a harmless extra check.
            let head = cache.head();
            let (objects, _, cursor) = cache.snapshot_and_cursor();
            for (key, entry) in &objects {
                state.value.take(source, key, Some(entry));
            }
            state.cursors.push(cursor);
            self.seen[source].store(head, Ordering::Release);
        }
    }
}
