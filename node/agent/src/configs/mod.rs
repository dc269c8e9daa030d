//! ConfigMaps and Secrets: fetched when a container needs them, watched only for pods that mount
//! them. While the node is offline, the last known version is used.
//!
//! [`watched`] is the cache, and [`reader`] keeps it current.

mod last_known;
mod object;
mod reader;
#[cfg(test)]
mod tests;
mod watched;

pub(crate) use last_known::LastKnown;
pub(crate) use object::{ConfigData, ConfigKey, ConfigKind, Found};
pub(crate) use watched::{Subscription, Watched};

use crate::heartbeat::Offline;
use euston_shares::{Pool, Tenant};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::{CancellationToken, DropGuard};
use watched::Cache;

/// Objects cached for containers that start together. A result is used only by containers that were
/// already waiting when its fetch began, so it is never stale. The cache serves only bursts, and
/// can be small.
const REMEMBERED_MAX: usize = 512;
const REMEMBER: Duration = Duration::from_secs(10);
/// Concurrent fetches. One container can refer to thousands of objects.
const FETCHES_MAX: usize = 64;
/// Pods that start within this time share one more read of an object that is already watched.
const RECHECK_DELAY: Duration = Duration::from_secs(5);
/// The size of all watched objects.
const WATCHED_BYTES_MAX: usize = 1 << 30;

/// The ConfigMap with the cluster's CA, which a controller makes in every namespace.
pub(crate) const ROOT_CA: &str = "kube-root-ca.crt";

/// Locked during a fetch, so that concurrent callers wait for its result.
type FetchSlot = Arc<tokio::sync::Mutex<Fetched>>;

#[derive(Default)]
struct Fetched {
    began: Option<Instant>,
    found: Found,
}

/// The node's access to ConfigMaps and Secrets.
pub(crate) struct Configs {
    client: kube::Client,
    /// With the time of the last use.
    fetched: Mutex<HashMap<ConfigKey, (Instant, FetchSlot)>>,
    fetches: Pool,
    cache: Arc<Cache>,
    pub(crate) known: Arc<LastKnown>,
    offline: Offline,
    _stop_reader: DropGuard,
}

impl Configs {
    /// Must be called within a tokio runtime.
    pub(crate) fn new(client: kube::Client, known: LastKnown, offline: Offline) -> Self {
        let (known, stop) = (Arc::new(known), CancellationToken::new());
        let cache = Arc::new(Cache::new(
            known.clone(),
            offline.clone(),
            WATCHED_BYTES_MAX,
        ));
        tokio::spawn(reader::run(client.clone(), cache.clone(), stop.clone()));
        Self {
            client,
            fetched: Mutex::default(),
            fetches: Pool::new(FETCHES_MAX),
            cache,
            known,
            offline,
            _stop_reader: stop.drop_guard(),
        }
    }

    /// The object as it is now, or was at some time after `since`. Containers that ask together
    /// share a request.
    pub(crate) async fn get(&self, key: &ConfigKey, since: Instant) -> Result<Found, kube::Error> {
        tokio::select! {
            biased;
            found = self.known.when_offline(key, &self.offline) => Ok(found),
            fetched = self.fetch(key, since) => fetched,
        }
    }

    /// Whether a volume, a setting or a certificate follows the object.
    pub(crate) fn is_watched(&self, key: &ConfigKey) -> bool {
        self.cache.get(key).is_some()
    }

    async fn fetch(&self, key: &ConfigKey, since: Instant) -> Result<Found, kube::Error> {
        let slot = {
            let now = Instant::now();
            let mut fetched = self.fetched.lock();
            if fetched.len() >= REMEMBERED_MAX {
                fetched.retain(|_, (used, _)| now.duration_since(*used) < REMEMBER);
            }
            if fetched.len() >= REMEMBERED_MAX {
                fetched.clear();
            }
            let entry = fetched
                .entry(key.clone())
                .or_insert_with(|| (now, Arc::default()));
            entry.0 = now;
            entry.1.clone()
        };
        let mut slot = slot.lock().await;
        if slot.began.is_some_and(|began| began >= since) {
            return Ok(slot.found.clone());
        }
        let _permit = self
            .fetches
            .acquire(&Tenant::namespace(key.namespace.clone()), 1)
            .await;
        let began = Instant::now();
        let found = object::read(&self.client, key).await?;
        self.known.put(key, found.clone());
        *slot = Fetched {
            began: Some(began),
            found: found.clone(),
        };
        Ok(found)
    }

    /// Watches an object until the last reference to the result is dropped.
    pub(crate) fn watch(&self, key: &ConfigKey) -> Arc<Watched> {
        // Servers report no change between the removal of one reference to the object and the creation of the next.
        if self.is_watched(key) {
            self.cache.recheck(key, RECHECK_DELAY);
        }
        self.cache.watch(key)
    }

    /// The object from the cache, which reads it unless it is watched. Fails like [`Watched::get`].
    pub(crate) async fn cached(&self, key: &ConfigKey) -> Result<Found, String> {
        self.cache.watch(key).get().await
    }

    /// Reports the changes of all watched objects.
    pub(crate) fn subscribe(&self) -> Arc<Subscription> {
        self.cache.subscribe()
    }

    /// Takes an object from the checkpoint, unless a server has already supplied it.
    pub(crate) fn restore(&self, key: &ConfigKey, found: Found) {
        self.known.restore(key.clone(), found);
        self.cache.announce(key);
    }
}
