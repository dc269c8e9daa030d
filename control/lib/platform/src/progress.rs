//! Detects threads that are stuck in one piece of work.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, Weak};

static THREADS: Mutex<Vec<Weak<Counters>>> = Mutex::new(Vec::new());

struct Counters {
    name: &'static str,
    /// Incremented when work begins and ends, so it is odd during work.
    steps: AtomicU64,
    /// `steps` at the last call of [`stuck`].
    seen: AtomicU64,
}

/// A thread that [`stuck`] examines, until this is dropped.
pub struct Monitored(Arc<Counters>);

impl Monitored {
    /// `name` is for the log.
    pub fn new(name: &'static str) -> Self {
        let counters = Arc::new(Counters {
            name,
            steps: AtomicU64::new(0),
            seen: AtomicU64::new(0),
        });
        let mut all = THREADS.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|one| one.strong_count() > 0);
        all.push(Arc::downgrade(&counters));
        Self(counters)
    }

    /// Runs work that is expected to end soon.
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        self.0.steps.fetch_add(1, Relaxed);
        let result = work();
        self.0.steps.fetch_add(1, Relaxed);
        result
    }
}

/// The threads that are still in the work that they did at the previous call.
pub fn stuck() -> Vec<&'static str> {
    let all = THREADS.lock().unwrap_or_else(PoisonError::into_inner);
    let stuck = all.iter().filter_map(Weak::upgrade).filter(|one| {
        let steps = one.steps.load(Relaxed);
        one.seen.swap(steps, Relaxed) == steps && steps % 2 == 1
    });
    stuck.map(|one| one.name).collect()
}
