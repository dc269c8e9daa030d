//! Objects as bytes in the replicated store, and the caches that reads are served from.
//!
//! Writes go to the store with the precondition that the object is what the
//! writer saw. Reads wait until the caches have reached the store's revision (a
//! linearizable barrier), then are served from memory. Bytes are kept once: the
//! caches share the store's own buffers, except for [encrypted](encryption) values.

mod cache;
mod cached;
mod convert;
mod derived;
pub mod encryption;
mod entry;
mod feed;
mod image_usage;
mod images;
mod keyvalue;
mod once;
mod presence;
mod startup_retry;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_store::{
    Compare, CompareOp, KeyRange, Leadership, Op, Quota, RangeRequest, Store, Txn, TxnResponse,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use cache::{Change, EventType, Follower, ResourceCache, Snapshot, Topic, WatchCursor};
pub(crate) use cache::{frame, lean_frame};
pub use cached::{CachedKind, CachedObjects};
pub use derived::{Derive, Derived};
use encryption::Encryption;
pub use entry::Entry;
pub use image_usage::Location;
pub use images::ImageCatalog;
pub use keyvalue::{KeyValue, Limits, PendingWrite, Reader};
pub use presence::ServerChanges;
pub use startup_retry::StartupRetry;

use euston_model::error::{ApiError, Result};
use euston_model::kind::Kind;

/// Every key of the API begins with this.
pub(crate) const ROOT: &str = "/registry/";

/// Written along with every object that admission reads, so that a write admitted from a server's
/// cache can check that the cache was current.
const PRECONDITION_KEY: &str = "/euston/grounds";

/// How long a read waits for the caches to reach the store. They trail it by
/// less than a millisecond; past this something is wrong and the client is told.
const FRESH_TIMEOUT: Duration = Duration::from_secs(10);

/// Where an object of a kind lives: `namespace/name`, or `name` for cluster-wide kinds. Clones share the text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey(Arc<str>);

impl ObjectKey {
    /// The key of `name` in `namespace`; `None` for cluster-wide kinds.
    pub fn new(namespace: Option<&str>, name: &str) -> Self {
        match namespace {
            Some(namespace) => ObjectKey(format!("{namespace}/{name}").into()),
            None => ObjectKey(name.into()),
        }
    }

    pub(crate) fn parse(text: &str) -> Self {
        ObjectKey(text.into())
    }

    /// As it stands in the store, below the kind's prefix.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The prefix of all objects of a kind, with a slash at its end.
pub(crate) fn prefix(kind: &Kind) -> String {
    let (group, plural) = kind.stored_as();
    let group = if group.is_empty() { "core" } else { group };
    format!("{ROOT}{group}/{plural}/")
}

/// A write whose precondition no longer held.
#[derive(Debug)]
pub struct Moved;

/// An object that changes in the same write as another, and must still be as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompanionWrite {
    /// Its key in the store.
    pub key: String,
    /// As of which revision it was read.
    pub revision: u64,
    /// What it becomes.
    pub value: Bytes,
}

/// Keys that reserve a unique resource, such as an address or a port. The write that stores an
/// object creates its keys, and the write that releases the resource deletes them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims {
    /// Keys to create, with their values. They must not exist.
    pub taken: Vec<(String, Bytes)>,
    /// Keys to delete.
    pub given_up: Vec<String>,
    /// What else the write changes.
    pub companions: Vec<CompanionWrite>,
    /// The state on which admission was based.
    pub precondition: AdmissionPrecondition,
    /// Whether a store that has exceeded its quota rejects the write.
    pub(crate) quota: Quota,
}

/// The revision of the state that admission read for a write: namespaces, limits, classes and roles.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AdmissionPrecondition {
    /// The revision that was read, if the read was not linearizable. The write is rejected if that
    /// state has changed since.
    pub seen: Option<u64>,
    /// The write itself changes that state.
    pub changed: bool,
}

impl Claims {
    /// The same, decided by `precondition`.
    #[must_use]
    pub fn on(mut self, precondition: AdmissionPrecondition) -> Self {
        self.precondition = precondition;
        self
    }

    /// The same, exempt from the store's quota if the write is a step of a deletion.
    #[must_use]
    pub fn deleting(mut self, is_deleting: bool) -> Self {
        if is_deleting {
            self.quota = Quota::Exempt;
        }
        self
    }

    /// The same, and `companions` in the same write.
    #[must_use]
    pub fn with(mut self, companions: Vec<CompanionWrite>) -> Self {
        self.companions = companions;
        self
    }
}

/// A page of a kind's objects at an earlier revision.
pub struct PageAt {
    /// The objects, in order of their keys.
    pub entries: Vec<Arc<Entry>>,
    /// True if others follow.
    pub more: bool,
    /// How many there are from the page's first one to the end of the range.
    pub count: usize,
}

/// The store and the caches over it.
pub struct Storage {
    store: Store,
    encryption: Encryption,
    key_value: KeyValue,
    feed: feed::Handle,
    reached: watch::Receiver<u64>,
    leadership: watch::Receiver<Leadership>,
}

euston_auto_traits::send_and_sync!(Storage: store, encryption, key_value, feed, reached, leadership);

impl Storage {
    /// Follows the store until `shutdown`; no kind is cached yet.
    ///
    /// # Errors
    /// If the store cannot be read, or is encrypted with a key that `encryption` lacks.
    pub async fn start(
        store: Store,
        encryption: Encryption,
        shutdown: CancellationToken,
    ) -> Result<Self> {
        encryption.start(&store).await?;
        let (feed, reached) = feed::start(store.clone(), encryption.clone(), shutdown).await?;
        Ok(Storage {
            leadership: store.leadership(),
            key_value: KeyValue::new(store.clone()),
            store,
            encryption,
            feed,
            reached,
        })
    }

    /// What pods keep in buckets.
    pub fn key_value(&self) -> &KeyValue {
        &self.key_value
    }

    /// Loads caches of `kinds` and keeps them updated. A kind that shares its storage prefix with
    /// an existing cache (another version of it, or its successor) copies that cache, including
    /// recent changes.
    ///
    /// # Errors
    /// If the store cannot be read; then nothing is attached.
    pub async fn attach(&self, kinds: Vec<Arc<Kind>>) -> Result<Vec<Arc<ResourceCache>>> {
        self.feed.attach(kinds).await
    }

    /// Stops feeding these caches; watches on them end.
    pub async fn detach(&self, caches: Vec<Arc<ResourceCache>>) {
        self.feed.detach(caches).await;
    }

    /// The revision that all caches have reached.
    pub fn revision(&self) -> u64 {
        *self.reached.borrow()
    }

    /// Waits until the caches hold every write acknowledged before this call, and
    /// returns their revision.
    ///
    /// # Errors
    /// 504 if that takes longer than 10 s; 503 if the store has no leader.
    pub async fn fresh(&self) -> Result<u64> {
        let revision = self.store.read_index().await?;
        self.wait_for(revision, FRESH_TIMEOUT).await
    }

    /// Whether the cluster has not reached `revision`, which then belongs to a history that a recovery has discarded.
    ///
    /// # Errors
    /// Those of [`fresh`](Self::fresh).
    pub async fn is_behind(&self, revision: u64) -> Result<bool> {
        Ok(revision > self.revision() && revision > self.fresh().await?)
    }

    /// The store's metrics, in the Prometheus text format.
    pub fn store_metrics(&self) -> String {
        self.store.metrics()
    }

    /// True if no other server can have newer data than this one.
    pub fn is_alone(&self) -> bool {
        self.store.is_alone()
    }

    /// Waits until the caches hold every write that this server has been told of, those acknowledged through it among
    /// them. Another server may know more.
    ///
    /// # Errors
    /// 504 if that takes longer than 10 s.
    pub async fn caught_up(&self) -> Result<u64> {
        self.wait_for(self.store.revision(), FRESH_TIMEOUT).await
    }

    /// Waits until the caches have reached `revision`, and returns where they are.
    ///
    /// # Errors
    /// 504 if that takes longer than `limit`.
    pub async fn wait_for(&self, revision: u64, limit: Duration) -> Result<u64> {
        let mut reached = self.reached.clone();
        let now = *reached.borrow();
        if now >= revision {
            return Ok(now);
        }
        match tokio::time::timeout(limit, reached.wait_for(|&r| r >= revision)).await {
            Ok(Ok(reached)) => Ok(*reached),
            Ok(Err(_)) => Err(ApiError::unavailable("the API server is shutting down")),
            Err(_) => Err(ApiError::version_too_large(revision, self.revision())),
        }
    }

    /// Writes an object that must not exist. `guards` are further keys that must exist.
    ///
    /// # Errors
    /// The store's. `Err(Moved)` inside if the object, a missing guard or another's claim stood in the way.
    pub async fn create(
        &self,
        kind: &Kind,
        key: &ObjectKey,
        value: Bytes,
        guards: &[String],
        claims: &Claims,
    ) -> Result<std::result::Result<u64, Moved>> {
        let path = format!("{}{}", prefix(kind), key.as_str());
        let mut compare = vec![unchanged(&path, 0)];
        compare.extend(
            guards
                .iter()
                .map(|guard| Compare::mod_revision(guard.clone(), CompareOp::Greater, 0)),
        );
        self.commit(compare, Op::put(path, value), claims).await
    }

    /// Replaces an object that must still be at `revision`.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub async fn update(
        &self,
        kind: &Kind,
        key: &ObjectKey,
        revision: u64,
        value: Bytes,
        claims: &Claims,
    ) -> Result<std::result::Result<u64, Moved>> {
        let path = format!("{}{}", prefix(kind), key.as_str());
        let compare = unchanged(&path, revision);
        self.commit(vec![compare], Op::put(path, value), claims)
            .await
    }

    /// Removes an object that must still be at `revision`.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub async fn delete(
        &self,
        kind: &Kind,
        key: &ObjectKey,
        revision: u64,
        claims: &Claims,
    ) -> Result<std::result::Result<u64, Moved>> {
        let path = format!("{}{}", prefix(kind), key.as_str());
        let compare = unchanged(&path, revision);
        self.commit(vec![compare], removal(path), claims).await
    }

    async fn commit(
        &self,
        mut compare: Vec<Compare>,
        op: Op,
        claims: &Claims,
    ) -> Result<std::result::Result<u64, Moved>> {
        let mut success = vec![op];
        for (claim, value) in &claims.taken {
            compare.push(unchanged(claim, 0));
            success.push(Op::put(claim.clone(), value.clone()));
        }
        success.extend(claims.given_up.iter().cloned().map(removal));
        for companion in &claims.companions {
            compare.push(unchanged(&companion.key, companion.revision));
            success.push(Op::put(companion.key.clone(), companion.value.clone()));
        }
        if let Some(seen) = claims.precondition.seen {
            compare.push(Compare::mod_revision(
                PRECONDITION_KEY,
                CompareOp::Less,
                seen + 1,
            ));
        }
        let mut txn = Txn {
            compare,
            success,
            failure: Vec::new(),
        };
        let outcome = |response: TxnResponse| {
            if response.succeeded {
                Ok(response.revision)
            } else {
                Err(Moved)
            }
        };
        if claims.precondition.changed {
            txn.success.push(Op::put(PRECONDITION_KEY, Bytes::new()));
        }
        let (store, quota) = (&self.store, claims.quota);
        if encryption::writes_protected(&txn) {
            // Boxed, so that the futures of other kinds' writes do not grow.
            return Box::pin(self.encryption.txn_with_quota(store, txn, quota))
                .await
                .map(outcome);
        }
        if claims.precondition.changed {
            match store.txn_with_quota(txn.clone(), quota).await {
                // A full store with members of older versions still removes keys, and accepts nothing that admission decides.
                Err(raft_store::Error::NoSpace) => drop(txn.success.pop()),
                response => return Ok(outcome(response?)),
            }
        }
        Ok(outcome(store.txn_with_quota(txn, quota).await?))
    }

    /// Removes everything that is stored of a kind, whatever it is.
    ///
    /// # Errors
    /// The store's.
    pub async fn sweep(&self, kind: &Kind) -> Result<()> {
        let txn = Txn {
            success: vec![Op::Delete {
                range: KeyRange::prefix(prefix(kind)),
                prev_kv: false,
            }],
            ..Txn::default()
        };
        self.store.txn(txn).await?;
        Ok(())
    }

    /// Reads a page of a kind as it was at `revision`, from `start` (inclusive, below
    /// the kind's prefix) to the end of `within` (a namespace with its slash, or all).
    ///
    /// # Errors
    /// 410 if that revision is compacted.
    pub async fn page_at(
        &self,
        kind: &Kind,
        within: &str,
        start: &str,
        revision: u64,
        limit: usize,
    ) -> Result<PageAt> {
        let prefix = prefix(kind);
        let range = from(
            KeyRange::prefix(format!("{prefix}{within}")),
            format!("{prefix}{start}"),
        );
        let request = RangeRequest {
            at_revision: Some(revision),
            limit,
            ..RangeRequest::new(range)
        };
        let response = self.store.range(request).await?;
        self.encryption.refresh(&self.store).await?;
        let mut entries = Vec::with_capacity(response.kvs.len());
        for kv in &response.kvs {
            if let Some(key) = feed::object_key(&kv.key, &prefix) {
                let value = self.encryption.decrypt(kv)?;
                entries.push(Arc::new(Entry::of(kind, key, kv.mod_revision, value)));
            }
        }
        Ok(PageAt {
            entries,
            more: response.more,
            count: response.count,
        })
    }

    /// True if some server leads, as far as this one knows.
    pub fn is_led(&self) -> bool {
        self.leadership.borrow().leader.is_some()
    }

    /// True if this server is the leader, and so runs cluster-wide tasks. During a leader change it
    /// may briefly be true on two servers.
    pub fn leads(&self) -> bool {
        self.leadership.borrow().here
    }

    /// Forgets history older than `revision`.
    ///
    /// # Errors
    /// The store's.
    pub async fn compact(&self, revision: u64) -> Result<()> {
        self.store.compact(revision).await.map_err(ApiError::from)
    }
}

/// The part of `range` from `start` on.
pub(super) fn from(range: KeyRange, start: impl Into<Bytes>) -> KeyRange {
    match range {
        KeyRange::Between { end, .. } => KeyRange::between(start, end),
        KeyRange::Key(_) | KeyRange::From(_) => KeyRange::from_key(start),
    }
}

fn removal(path: String) -> Op {
    Op::Delete {
        range: KeyRange::key(path),
        prev_kv: false,
    }
}

fn unchanged(path: &str, revision: u64) -> Compare {
    Compare::mod_revision(path.to_owned(), CompareOp::Equal, revision)
}

#[cfg(test)]
mod tests {
    use raft_store::Config;

    use super::*;

    /// With several servers, this prevents admission based on a stale cache.
    #[tokio::test]
    async fn a_write_decided_by_what_has_changed_since_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(Config::new("s1", dir.path())).await.unwrap();
        let shutdown = CancellationToken::new();
        let storage = Storage::start(store, Default::default(), shutdown)
            .await
            .unwrap();
        let kinds = euston_kinds::core::kinds();
        let mut kinds = kinds.iter();
        let kind = kinds.find(|kind| kind.stored_as() == ("", "configmaps"));
        let write = async |name: &str, seen: Option<u64>, changed: bool| {
            let claims = Claims::default().on(AdmissionPrecondition { seen, changed });
            let key = ObjectKey::new(Some("shop"), name);
            let value = Bytes::from_static(b"{}");
            let written = storage.create(kind.unwrap(), &key, value, &[], &claims);
            written.await.unwrap().is_ok()
        };
        let before = storage.fresh().await.unwrap();
        assert!(write("a-quota-say", None, true).await);
        assert!(!write("by-old-data", Some(before), false).await);
        let now = storage.fresh().await.unwrap();
        assert!(write("by-new-data", Some(now), false).await);
    }
}
