//! The cache of the ConfigMaps and Secrets that volumes, settings and certificates follow.

use super::{ConfigKey, ConfigKind, Found, LastKnown};
use crate::heartbeat::Offline;
use ahash::{AHashMap, AHashSet};
use euston_client::{ObjectKey, RateLimit, WorkQueue};
use euston_shares::{Permit, Pool, Tenant};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// A first read takes at most this long before the mount is tried again later.
const FIRST_READ_MAX: Duration = Duration::from_secs(10);
/// After a refusal. The server may not know yet that this node needs the object.
const RETRY: RateLimit = RateLimit {
    first: Duration::from_millis(50),
    most: Duration::from_secs(10),
};
/// The memory of an entry beside its key and value.
const ENTRY_BYTES: usize = 128;

/// The objects of one kind that are to be read. Namespaces take turns.
pub(super) struct Queues {
    /// New and changed ones.
    pub(super) reads: WorkQueue<ObjectKey>,
    /// Those that may have changed. They move to `reads` at a limited rate.
    pub(super) rechecks: WorkQueue<ObjectKey>,
}

pub(super) struct Cache {
    /// Bounded by the references in the node's pods and Ingresses.
    objects: Mutex<AHashMap<ConfigKey, Weak<Watched>>>,
    queues: [Queues; 2],
    subscriptions: Mutex<Vec<Weak<Subscription>>>,
    bytes: Pool,
    known: Arc<LastKnown>,
    offline: Offline,
}

impl ConfigKey {
    fn object(&self) -> ObjectKey {
        ObjectKey {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }
}

impl Cache {
    pub(super) fn new(known: Arc<LastKnown>, offline: Offline, bytes_max: usize) -> Self {
        Self {
            objects: Mutex::default(),
            queues: std::array::from_fn(|_| Queues {
                reads: WorkQueue::new(RETRY),
                rechecks: WorkQueue::default(),
            }),
            subscriptions: Mutex::default(),
            bytes: Pool::new(bytes_max),
            known,
            offline,
        }
    }

    pub(super) fn queues(&self, kind: ConfigKind) -> &Queues {
        &self.queues[kind as usize]
    }

    pub(super) fn get(&self, key: &ConfigKey) -> Option<Arc<Watched>> {
        self.objects.lock().get(key)?.upgrade()
    }

    pub(super) fn watch(self: &Arc<Self>, key: &ConfigKey) -> Arc<Watched> {
        let mut objects = self.objects.lock();
        let entry = objects.entry(key.clone()).or_default();
        entry.upgrade().unwrap_or_else(|| {
            let new = Arc::new(Watched {
                key: key.clone(),
                state: watch::Sender::default(),
                cache: self.clone(),
            });
            *entry = Arc::downgrade(&new);
            self.queues(key.kind).reads.add(key.object());
            new
        })
    }

    pub(super) fn recheck(&self, key: &ConfigKey, delay: Duration) {
        self.queues(key.kind)
            .rechecks
            .add_after(key.object(), delay);
    }

    pub(super) fn recheck_all(&self) {
        let keys: Vec<_> = self.objects.lock().keys().cloned().collect();
        keys.iter()
            .for_each(|key| self.recheck(key, Duration::ZERO));
    }

    pub(super) fn subscribe(&self) -> Arc<Subscription> {
        let subscription = Arc::default();
        self.subscriptions
            .lock()
            .push(Arc::downgrade(&subscription));
        subscription
    }

    pub(super) fn announce(&self, key: &ConfigKey) {
        for subscription in self.subscriptions.lock().iter().filter_map(Weak::upgrade) {
            subscription.keys.lock().insert(key.clone());
            subscription.wake.notify_one();
        }
    }
}

/// The watched objects that were read for the first time, or have changed.
#[derive(Default)]
pub(crate) struct Subscription {
    keys: Mutex<AHashSet<ConfigKey>>,
    wake: Notify,
}

impl Subscription {
    /// Waits for changes and takes them. Dropping the future loses nothing.
    pub(crate) async fn next(&self) -> AHashSet<ConfigKey> {
        self.wake.notified().await;
        std::mem::take(&mut *self.keys.lock())
    }
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the namespace has used its share of the node's memory for ConfigMaps and Secrets")]
pub(super) struct OverShare;

/// An object that is followed.
pub(crate) struct Watched {
    pub(crate) key: ConfigKey,
    /// `None` until it has been read.
    state: watch::Sender<Option<Result<(Found, Permit), OverShare>>>,
    cache: Arc<Cache>,
}

impl Watched {
    /// Stores a version. If it does not fit, the previous one stays.
    pub(super) fn set(&self, found: Found) -> Result<(), OverShare> {
        let entries = found.iter().flat_map(|data| data.iter());
        let bytes: usize = entries
            .map(|(key, value)| ENTRY_BYTES + key.len() + value.len())
            .sum();
        let mut fits = true;
        let has_changed = self.state.send_if_modified(|state| {
            let Some(Ok((old, permit))) = state else {
                let tenant = Tenant::namespace(self.key.namespace.clone());
                let permit = self.cache.bytes.try_acquire(&tenant, bytes);
                fits = permit.is_some();
                *state = Some(
                    permit
                        .map(|permit| (found.clone(), permit))
                        .ok_or(OverShare),
                );
                return true;
            };
            permit.shrink(permit.units().saturating_sub(bytes));
            fits = permit.try_grow(bytes - permit.units());
            let is_new = fits && *old != found;
            if is_new {
                old.clone_from(&found);
            }
            is_new
        });
        if has_changed && fits {
            self.cache.known.put(&self.key, found);
            self.cache.announce(&self.key);
        }
        fits.then_some(()).ok_or(OverShare)
    }

    /// The cached object, or else the checkpoint's.
    pub(crate) fn last_known(&self) -> Option<Found> {
        match &*self.state.borrow() {
            Some(Ok((found, _))) => Some(found.clone()),
            _ => self.cache.known.get(&self.key),
        }
    }

    /// The cached object. Waits for the first read, and fails if that times out.
    pub(crate) async fn get(&self) -> Result<Found, String> {
        let (key, mut state) = (&self.key, self.state.subscribe());
        let read = async { drop(state.wait_for(Option::is_some).await) };
        tokio::select! {
            biased;
            _ = tokio::time::timeout(FIRST_READ_MAX, read) => {}
            found = self.cache.known.when_offline(key, &self.cache.offline) => return Ok(found),
        }
        match &*self.state.borrow() {
            Some(Ok((found, _))) => Ok(found.clone()),
            Some(Err(error)) => Err(format!("cannot load {key}: {error}")),
            None => Err(format!(
                "cannot read {key} from the API server in {FIRST_READ_MAX:?}"
            )),
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        let mut objects = self.cache.objects.lock();
        // A new watch may have replaced this one.
        if objects
            .get(&self.key)
            .is_some_and(|one| one.strong_count() == 0)
        {
            objects.remove(&self.key);
        }
    }
}
