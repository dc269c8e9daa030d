//! Limits concurrent pulls per registry, so that a slow registry, perhaps a tenant's, delays only
//! its own images.

use euston_shares::{Permit, Pool, Tenant};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// Concurrent pulls from one registry. More would only share the same bandwidth.
const OF_ONE_MAX: usize = 4;
/// Concurrent pulls from all external registries; further ones wait. Each holds a connection, a
/// thread and a file, and almost no memory.
const ELSEWHERE_MAX: usize = 32;

pub(super) struct PullLimiter {
    elsewhere: Pool,
    registries: Mutex<HashMap<String, Weak<Pool>>>,
}

impl Default for PullLimiter {
    fn default() -> Self {
        Self {
            elsewhere: Pool::new(ELSEWHERE_MAX),
            registries: Mutex::default(),
        }
    }
}

/// Permission to pull; released on drop.
pub(super) struct PullPermit {
    _registry: Arc<Pool>,
    _one: Permit,
    _all: Option<Permit>,
}

impl PullLimiter {
    /// Waits for a turn at the registry of that host; `None` is the cluster's.
    pub(super) async fn take(&self, tenant: &Tenant, host: Option<&str>) -> PullPermit {
        let registry = self.registry(host.unwrap_or_default());
        let one = registry.acquire(tenant, 1).await;
        let all = match host {
            Some(_) => Some(self.elsewhere.acquire(tenant, 1).await),
            None => None,
        };
        PullPermit {
            _registry: registry,
            _one: one,
            _all: all,
        }
    }

    fn registry(&self, host: &str) -> Arc<Pool> {
        let mut registries = self.registries.lock();
        if let Some(registry) = registries.get(host).and_then(Weak::upgrade) {
            return registry;
        }
        // Keep only the registries that are in use.
        registries.retain(|_, registry| registry.strong_count() > 0);
        let registry = Arc::new(Pool::new(OF_ONE_MAX));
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
            held.push(turns.take(&Tenant::CLUSTER, Some("slow.io")).await);
        }
        assert!(
            turns
                .take(&Tenant::CLUSTER, Some("slow.io"))
                .now_or_never()
                .is_none()
        );
        assert!(
            turns
                .take(&Tenant::CLUSTER, Some("other.io"))
                .now_or_never()
                .is_some()
        );
        assert!(turns.take(&Tenant::CLUSTER, None).now_or_never().is_some());
        held.pop();
        assert!(
            turns
                .take(&Tenant::CLUSTER, Some("slow.io"))
                .now_or_never()
                .is_some()
        );
        for number in 0..ELSEWHERE_MAX - held.len() {
            held.push(
                turns
                    .take(&Tenant::CLUSTER, Some(&format!("{number}.io")))
                    .await,
            );
        }
        assert!(
            turns
                .take(&Tenant::CLUSTER, Some("one-more.io"))
                .now_or_never()
                .is_none()
        );
        assert!(turns.take(&Tenant::CLUSTER, None).now_or_never().is_some());
    }

    #[test]
    fn a_namespace_leaves_pulls_for_another() {
        let turns = PullLimiter::default();
        let take = |name, number: usize| {
            let (tenant, host) = (Tenant::namespace(name), format!("{}.io", number / 8));
            turns.take(&tenant, Some(&host)).now_or_never()
        };
        let _held: Vec<_> = (0..1_000).map(|number| take("greedy", number)).collect();
        assert!(take("quiet", 0).is_some());
    }
}
