//! Limits concurrent pulls per registry, so that a slow registry, perhaps a tenant's, delays only
//! its own images.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Concurrent pulls from one registry. More would only share the same bandwidth.
const OF_ONE_MAX: usize = 4;
/// Concurrent pulls from all external registries; further ones wait. Each holds a connection, a
/// thread and a file, and almost no memory.
const ELSEWHERE_MAX: usize = 32;

pub(super) struct PullLimiter {
    elsewhere: Arc<Semaphore>,
    registries: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Default for PullLimiter {
    fn default() -> Self {
        Self {
            elsewhere: Arc::new(Semaphore::new(ELSEWHERE_MAX)),
            registries: Mutex::default(),
        }
    }
}

/// Permission to pull; released on drop.
pub(super) struct PullPermit {
    _one: Option<OwnedSemaphorePermit>,
    _all: Option<OwnedSemaphorePermit>,
}

impl PullLimiter {
    /// Waits for a turn at the registry of that host; `None` is the cluster's.
    pub(super) async fn take(&self, host: Option<&str>) -> PullPermit {
        let registry = self.registry(host.unwrap_or_default());
        // The semaphores are never closed, so this cannot fail.
        let one = registry.acquire_owned().await.ok();
        let all = match host {
            Some(_) => self.elsewhere.clone().acquire_owned().await.ok(),
            None => None,
        };
        PullPermit {
            _one: one,
            _all: all,
        }
    }

    fn registry(&self, host: &str) -> Arc<Semaphore> {
        let mut registries = self.registries.lock();
        if let Some(registry) = registries.get(host).and_then(Weak::upgrade) {
            return registry;
        }
        // Keep only the registries that are in use.
        registries.retain(|_, registry| registry.strong_count() > 0);
        let registry = Arc::new(Semaphore::new(OF_ONE_MAX));
        registries.insert(host.to_owned(), Arc::downgrade(&registry));
        registry
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn a_busy_registry_leaves_turns_to_others() {
        let turns = PullLimiter::default();
        let mut held = Vec::new();
        for _ in 0..OF_ONE_MAX {
            held.push(turns.take(Some("slow.io")).await);
        }
        assert!(turns.take(Some("slow.io")).now_or_never().is_none());
        assert!(turns.take(Some("other.io")).now_or_never().is_some());
        assert!(turns.take(None).now_or_never().is_some());
        held.pop();
        assert!(turns.take(Some("slow.io")).now_or_never().is_some());
        for number in 0..ELSEWHERE_MAX - held.len() {
            held.push(turns.take(Some(&format!("{number}.io"))).await);
        }
        assert!(turns.take(Some("one-more.io")).now_or_never().is_none());
        assert!(turns.take(None).now_or_never().is_some());
    }
}
