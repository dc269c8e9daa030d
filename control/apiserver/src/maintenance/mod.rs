//! Periodic tasks: compaction, expiry of events and of buckets' entries, quota recalculation, signing key refresh, pruning
//! of images, and repair of built-in objects and IPAddresses.

mod images;
mod ip_addresses;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use euston_model::kind::Part;
use euston_model::options::{Deletion, WriteOptions};
use jiff::Timestamp;
use tokio_util::sync::CancellationToken;

use crate::access::Access;
use crate::bootstrap::{self, Basics};
use crate::endpoints::DiscoveryCache;
use crate::registry::{Precondition, Registry};
use crate::resources::Resource;
use crate::storage::{Entry, ObjectKey};

pub use images::prune_images;

/// History older than this is compacted, which limits how long a client can page through a list or
/// wait to resume a watch (kube-apiserver's `etcd-compaction-interval`).
const HISTORY: Duration = Duration::from_secs(300);
/// How often compaction runs.
const COMPACT_EVERY: Duration = Duration::from_secs(60);

/// How long events are kept (kube-apiserver's `event-ttl`).
const EVENT_TTL: Duration = Duration::from_secs(3600);
const EVENTS_EVERY: Duration = Duration::from_secs(60);

/// How often expired entries of buckets are removed. Until then they count towards the quota.
const ENTRIES_EVERY: Duration = Duration::from_secs(10);

/// How often quota usage is recounted. Writes keep it exact; this catches those that were in flight
/// when a quota was created.
const QUOTAS_EVERY: Duration = Duration::from_secs(60);

/// How often Services are compared with their IPAddresses.
const ADDRESSES_EVERY: Duration = Duration::from_secs(60);

/// How often the essential objects are checked, as kube-apiserver does for its own Service.
const BASICS_EVERY: Duration = Duration::from_secs(10);

/// How often a server reloads the token signing keys.
pub const KEYS_EVERY: Duration = Duration::from_secs(5);

/// OpenAPI documents that are unused for this long are dropped. Rebuilding one takes tens of
/// milliseconds.
const DOCUMENTS_IDLE: Duration = Duration::from_secs(120);

/// Runs until `shutdown`. `needed` describes the essential objects.
pub async fn run(
    registry: Arc<Registry>,
    access: Arc<Access>,
    published: Arc<DiscoveryCache>,
    needed: Basics,
    shutdown: CancellationToken,
) {
    let mut basics = tokio::time::interval(BASICS_EVERY);
    // Skip the first tick, because bootstrap has just created them.
    basics.reset();
    let mut compact = tokio::time::interval(COMPACT_EVERY);
    let mut events = tokio::time::interval(EVENTS_EVERY);
    events.reset();
    let mut entries = tokio::time::interval(ENTRIES_EVERY);
    entries.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut quotas = tokio::time::interval(QUOTAS_EVERY);
    let mut addresses = tokio::time::interval(ADDRESSES_EVERY);
    quotas.reset();
    let mut keys = tokio::time::interval(KEYS_EVERY);
    // Record one revision per minute. Once the queue is full, the oldest is `HISTORY` old.
    let marks_max = (HISTORY.as_secs() / COMPACT_EVERY.as_secs()) as usize;
    let mut marks = VecDeque::with_capacity(marks_max + 1);
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            _ = compact.tick() => {
                marks.push_back(registry.storage().revision());
                // Every server records marks, so that a new leader can compact immediately.
                let due = if marks.len() > marks_max { marks.pop_front() } else { None };
                for row in registry.table().now().iter() {
                    row.cache.expire(due.unwrap_or(0));
                }
                if let Some(revision) = due
                    && registry.storage().leads()
                    && revision > 0
                    && let Err(error) = registry.storage().compact(revision).await
                    && error.reason != "Expired"
                {
                    tracing::warn!(%error, revision, "failed to compact the store; retrying in a minute");
                }
            }
            _ = basics.tick() => {
                if registry.storage().leads()
                    && let Err(error) = Box::pin(bootstrap::keep(&registry, &needed)).await
                {
                    tracing::warn!(%error, "failed to restore the system namespaces or the kubernetes Service; retrying");
                }
            }
            _ = keys.tick() => {
                if let Err(error) = access.tokens().look(registry.storage()).await {
                    tracing::debug!(%error, "failed to read the token signing keys; retrying");
                }
            }
            _ = entries.tick() => {
                if registry.storage().leads() {
                    let guard = |namespace: &str| registry.admission().namespace_key(namespace);
                    let sweep = Box::pin(registry.storage().key_value().remove_expired(guard));
                    if let Some(Err(error)) = shutdown.run_until_cancelled(sweep).await {
                        tracing::warn!(%error, "failed to remove the expired entries of buckets; retrying");
                    }
                }
            }
            _ = quotas.tick() => {
                if registry.storage().leads()
                    && let Some(row) = registry.resource("", "v1", "resourcequotas")
                {
                    recount(&registry, row.resource(), &shutdown).await;
                }
            }
            _ = addresses.tick() => {
                if registry.storage().leads()
                    && let Err(error) = Box::pin(ip_addresses::repair(&registry)).await
                {
                    tracing::warn!(%error, "failed to repair the IPAddresses of Services; retrying in a minute");
                }
            }
            _ = events.tick() => {
                published.trim(DOCUMENTS_IDLE);
                if registry.storage().leads()
                    && let Some(row) = registry.resource("", "v1", "events")
                {
                    expire(&registry, row.resource(), &shutdown).await;
                }
            }
        }
    }
}

/// Recounts every quota. Correct ones are not written.
async fn recount(registry: &Registry, resource: Resource<'_>, shutdown: &CancellationToken) {
    for (key, _) in &resource.cache.snapshot() {
        if shutdown.is_cancelled() {
            return;
        }
        // A no-op update is enough, because admission does the counting.
        let options = WriteOptions::default();
        let unchanged = registry.update(resource, key, Part::Main, &options, |old, _| {
            Ok((old.clone_box(), Precondition::default(), Vec::new()))
        });
        match unchanged.await {
            Err(error) if error.code != 404 => {
                tracing::warn!(%error, key = key.as_str(), "failed to recalculate a quota; retrying in a minute");
            }
            _ => {}
        }
    }
}

/// Deletes the events that are too old.
async fn expire(registry: &Registry, resource: Resource<'_>, shutdown: &CancellationToken) {
    let now = euston_clock::now();
    let snapshot = resource.cache.snapshot();
    let old: Vec<ObjectKey> = snapshot
        .iter()
        .filter(|(_, entry)| age(resource, entry, now).is_some_and(|age| age > EVENT_TTL))
        .map(|(key, _)| key.clone())
        .collect();
    for key in old {
        if shutdown.is_cancelled() {
            return;
        }
        match registry.delete(resource, &key, &Deletion::default()).await {
            Err(error) if error.code != 404 => {
                tracing::warn!(%error, key = key.as_str(), "failed to delete an expired event");
                return;
            }
            _ => {}
        }
    }
}

/// The time since an event was last written. Future times from its reporter's clock are ignored.
fn age(resource: Resource<'_>, entry: &Entry, now: Timestamp) -> Option<Duration> {
    let object = resource.kind.rules.decode_stored(&entry.value).ok()?;
    let event = object
        .as_any()
        .downcast_ref::<k8s_openapi::api::core::v1::Event>()?;
    let micro = event
        .series
        .as_ref()
        .and_then(|s| s.last_observed_time.as_ref());
    let times = [
        event.last_timestamp.as_ref().map(|t| t.0),
        micro.map(|t| t.0),
        event.event_time.as_ref().map(|t| t.0),
        event.metadata.creation_timestamp.as_ref().map(|t| t.0),
    ];
    let times = times.into_iter().flatten();
    times
        .filter_map(|at| euston_clock::known_age(at, now))
        .min()
}
