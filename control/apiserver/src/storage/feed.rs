//! The task that applies the store's writes to the caches. Caches are attached and detached as the
//! served kinds change.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_model::error::{ApiError, Result};
use euston_model::kind::Kind;
use futures::FutureExt;
use raft_store::{EventKind, KeyRange, RangeRequest, Store, WatchBatch, Watcher};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::cache::{ResourceCache, Snapshot};
use super::encryption::Encryption;
use super::entry::Entry;
use super::{ObjectKey, ROOT};

/// Objects read at a time while loading.
const LOAD_PAGE: usize = 10_000;

/// Writes applied to the caches at a time. The first of them is delayed by a few hundred
/// microseconds at most.
const TOGETHER_MAX: usize = 128;
/// The approximate byte limit of such a batch. It must be well below the size of the caches' rings,
/// or watches would miss changes.
const TOGETHER_BYTES_MAX: usize = 1 << 20;

/// How long the feed waits before it reads everything again after losing its place.
const RELOAD_PAUSE: Duration = Duration::from_millis(100);
/// The pause doubles up to this while reading fails, as it does until a missing encryption key is provided.
const RELOAD_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Queued commands. They result from changes to CustomResourceDefinitions and take milliseconds
/// each; further senders wait.
const ORDERS_MAX: usize = 16;

/// The timeout of a command, long enough to load a kind with very many objects.
const ORDER_TIMEOUT: Duration = Duration::from_secs(60);

/// A command that the feed runs between two batches.
enum Order {
    /// Load caches of these kinds, and feed them.
    Attach {
        kinds: Vec<Arc<Kind>>,
        done: oneshot::Sender<Result<Vec<Arc<ResourceCache>>>>,
    },
    /// Stop updating these caches.
    Detach {
        caches: Vec<Arc<ResourceCache>>,
        done: oneshot::Sender<()>,
    },
}

/// Sends commands to the feed.
pub(super) struct Handle {
    orders: mpsc::Sender<Order>,
}

impl Handle {
    /// See [`super::Storage::attach`].
    pub(super) async fn attach(&self, kinds: Vec<Arc<Kind>>) -> Result<Vec<Arc<ResourceCache>>> {
        let (done, outcome) = oneshot::channel();
        self.order(Order::Attach { kinds, done }, outcome).await?
    }

    /// See [`super::Storage::detach`].
    pub(super) async fn detach(&self, caches: Vec<Arc<ResourceCache>>) {
        let (done, outcome) = oneshot::channel();
        if let Err(error) = self.order(Order::Detach { caches, done }, outcome).await {
            // Harmless if the feed has stopped. After a timeout, the unused caches may still be
            // updated.
            tracing::warn!(%error, "failed to detach caches");
        }
    }

    async fn order<T>(&self, order: Order, outcome: oneshot::Receiver<T>) -> Result<T> {
        let ended = || ApiError::unavailable("the API server is shutting down");
        let done = async {
            self.orders.send(order).await.map_err(|_| ended())?;
            outcome.await.map_err(|_| ended())
        };
        match tokio::time::timeout(ORDER_TIMEOUT, done).await {
            Ok(done) => done,
            Err(_) => Err(ApiError::timeout(format!(
                "the objects of a kind could not be read within {} s",
                ORDER_TIMEOUT.as_secs()
            ))),
        }
    }
}

/// Starts following the store. Returns the command handle, and the revision that the feed has
/// reached.
pub(super) async fn start(
    store: Store,
    encryption: Encryption,
    shutdown: CancellationToken,
) -> Result<(Handle, watch::Receiver<u64>)> {
    let mut feed = Feed {
        caches: HashMap::new(),
        store,
        encryption,
        reached: watch::Sender::new(0),
    };
    let reached = feed.reached.subscribe();
    let watcher = feed.load().await?;
    let (orders, receiver) = mpsc::channel(ORDERS_MAX);
    tokio::spawn(async move {
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = feed.run(watcher, receiver) => {}
        }
    });
    Ok((Handle { orders }, reached))
}

struct Feed {
    store: Store,
    encryption: Encryption,
    /// By the prefix of their keys: a kind that is served in several versions has several.
    caches: HashMap<String, Vec<Arc<ResourceCache>>>,
    reached: watch::Sender<u64>,
}

impl Feed {
    async fn run(&mut self, mut watcher: Watcher, mut orders: mpsc::Receiver<Order>) {
        loop {
            tokio::select! {
                batch = watcher.next() => {
                    let taken = match batch {
                        Ok(first) => self.take(&together(first, &mut watcher)).map_err(|e| e.message),
                        Err(error) => Err(error.to_string()),
                    };
                    if let Err(error) = taken {
                        tracing::warn!(%error, "the watch on the store failed; reloading all caches");
                        watcher = self.reload().await;
                    }
                }
                Some(order) = orders.recv() => self.carry_out(order).await,
            }
        }
    }

    /// Between two batches, so that a new cache misses nothing and sees nothing twice.
    async fn carry_out(&mut self, order: Order) {
        // The sender may have stopped waiting.
        match order {
            Order::Attach { kinds, done } => {
                let attached = self.attach(kinds).await;
                if let Err(Ok(unwanted)) = done.send(attached) {
                    self.detach(&unwanted);
                }
            }
            Order::Detach { caches, done } => {
                self.detach(&caches);
                let _ = done.send(());
            }
        }
    }

    async fn attach(&mut self, kinds: Vec<Arc<Kind>>) -> Result<Vec<Arc<ResourceCache>>> {
        let revision = *self.reached.borrow();
        let mut attached: Vec<Arc<ResourceCache>> = Vec::with_capacity(kinds.len());
        for kind in kinds {
            let cache = ResourceCache::new(kind);
            let fed = self.caches.get(cache.prefix()).and_then(|c| c.first());
            let sibling = attached.iter().find(|c| c.prefix() == cache.prefix());
            match fed.or(sibling) {
                Some(sibling) => cache.adopt(sibling),
                None => cache.reset(self.read(&cache, revision).await?, revision),
            }
            attached.push(Arc::new(cache));
        }
        for cache in &attached {
            let of = self.caches.entry(cache.prefix().to_owned()).or_default();
            of.push(cache.clone());
        }
        Ok(attached)
    }

    fn detach(&mut self, gone: &[Arc<ResourceCache>]) {
        for cache in gone {
            if let Some(of) = self.caches.get_mut(cache.prefix()) {
                of.retain(|c| !Arc::ptr_eq(c, cache));
            }
            cache.close();
        }
        self.caches.retain(|_, of| !of.is_empty());
    }

    async fn reload(&mut self) -> Watcher {
        let mut backoff = euston_retry::Backoff::exact(RELOAD_PAUSE, RELOAD_PAUSE_MAX);
        loop {
            tokio::time::sleep(backoff.next_delay()).await;
            match self.load().await {
                Ok(watcher) => return watcher,
                Err(error) => tracing::error!(%error, "failed to read the store; retrying"),
            }
        }
    }

    /// Reloads every cache at one revision, and returns a watch from there on.
    async fn load(&mut self) -> Result<Watcher> {
        let revision = self.store.read_index().await?;
        self.encryption.refresh(&self.store).await?;
        for cache in self.caches.values().flatten() {
            let objects = self.read(cache, revision).await?;
            cache.reset(objects, revision);
        }
        // Watch all keys: writes to other keys also advance the revision that the caches must
        // reach.
        let watcher = self.store.watch(KeyRange::all(), revision + 1)?;
        self.reached.send_replace(revision);
        Ok(watcher)
    }

    async fn read(&self, cache: &ResourceCache, revision: u64) -> Result<Snapshot> {
        let mut objects = Snapshot::new();
        let mut range = KeyRange::prefix(cache.prefix().to_owned());
        loop {
            let request = RangeRequest {
                at_revision: Some(revision).filter(|&r| r > 0),
                limit: LOAD_PAGE,
                ..RangeRequest::new(range.clone())
            };
            let response = self.store.range(request).await?;
            let Some(last) = response.kvs.last() else {
                return Ok(objects);
            };
            let mut next = last.key.to_vec();
            next.push(0);
            range = super::from(range, next);
            for kv in response.kvs {
                if let Some(key) = object_key(&kv.key, cache.prefix()) {
                    let value = self.encryption.decrypt(&kv)?;
                    let entry = Entry::in_cache(cache.kind(), key.clone(), kv.mod_revision, value);
                    objects.insert(key, Arc::new(entry));
                }
            }
            if !response.more {
                return Ok(objects);
            }
        }
    }

    /// Applies consecutive writes, atomically for each cache. If one cannot be decrypted, none is
    /// applied: a missing object would look deleted.
    fn take(&self, batches: &[WatchBatch]) -> Result<()> {
        let Some(revision) = batches.last().map(|batch| batch.revision) else {
            return Ok(());
        };
        let mut writes: HashMap<&str, Vec<_>> = HashMap::new();
        for event in batches.iter().flat_map(|batch| batch.events.iter()) {
            let Some(prefix) = kind_prefix(&event.kv.key) else {
                self.encryption.observe(&event.kv)?;
                continue;
            };
            let Some(key) = object_key(&event.kv.key, prefix) else {
                continue;
            };
            let at = event.kv.mod_revision;
            let value = match event.kind {
                EventKind::Put => Some(self.encryption.decrypt(&event.kv)?),
                EventKind::Delete => None,
            };
            writes.entry(prefix).or_default().push((key, value, at));
        }
        for (prefix, caches) in &self.caches {
            let own = match writes.is_empty() {
                true => None,
                false => writes.remove(prefix.as_str()),
            };
            let Some(writes) = own else {
                caches.iter().for_each(|cache| cache.pass(revision));
                continue;
            };
            for cache in caches {
                let writes = writes.iter().cloned().map(|(key, value, at)| {
                    let entry =
                        |value| Arc::new(Entry::in_cache(cache.kind(), key.clone(), at, value));
                    (key.clone(), value.map(entry), at)
                });
                cache.apply(writes.collect(), revision);
            }
        }
        self.reached.send_replace(revision);
        Ok(())
    }
}

/// `first` and the batches that are ready behind it. Writes that share a sync arrive together, and
/// applying them together wakes each revision waiter and watcher only once.
fn together(first: WatchBatch, watcher: &mut Watcher) -> Vec<WatchBatch> {
    let mut bytes = bytes_of(&first);
    let mut batches = vec![first];
    while batches.len() < TOGETHER_MAX && bytes < TOGETHER_BYTES_MAX {
        // The next call of `next` returns the error again.
        let Some(Ok(next)) = watcher.next().now_or_never() else {
            break;
        };
        bytes += bytes_of(&next);
        batches.push(next);
    }
    batches
}

fn bytes_of(batch: &WatchBatch) -> usize {
    batch.events.iter().map(|event| event.kv.value.len()).sum()
}

/// `/registry/GROUP/RESOURCE/` of a key.
fn kind_prefix(key: &[u8]) -> Option<&str> {
    let key = std::str::from_utf8(key).ok()?;
    let rest = key.strip_prefix(ROOT)?;
    let group = rest.find('/')? + 1;
    let resource = rest[group..].find('/')? + 1;
    Some(&key[..ROOT.len() + group + resource])
}

pub(super) fn object_key(key: &[u8], prefix: &str) -> Option<ObjectKey> {
    let key = std::str::from_utf8(key).ok()?.strip_prefix(prefix)?;
    Some(ObjectKey::parse(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_its_kind() {
        assert_eq!(
            kind_prefix(b"/registry/core/pods/ns/a"),
            Some("/registry/core/pods/")
        );
        assert_eq!(
            kind_prefix(b"/registry/core/nodes/a"),
            Some("/registry/core/nodes/")
        );
        assert_eq!(kind_prefix(b"/registry/core"), None);
        assert_eq!(kind_prefix(b"/other/core/pods/a"), None);
    }
}
