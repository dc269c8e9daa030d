//! Virtual kinds, whose objects are computed from the status of the cluster on each request.

use std::sync::Arc;
use std::time::Duration;

use euston_model::cluster_status::ClusterStatus;
use euston_model::error::Result;

use super::Registry;
use crate::resources::Resource;
use crate::resources::table::ServedResource;
use crate::storage::{Entry, ObjectKey, ResourceCache};

/// The store is reported as unhealthy if it does not respond within this time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

impl Registry {
    /// For a virtual kind, returns the resource with freshly computed objects. Other kinds are
    /// returned unchanged.
    ///
    /// # Errors
    /// Store errors, for a kind that is computed from stored data.
    pub async fn list_virtual(&self, row: ServedResource) -> Result<ServedResource> {
        if !row.kind.is_from_server() {
            return Ok(row);
        }
        let store_error = match tokio::time::timeout(ANSWER_TIMEOUT, self.storage.fresh()).await {
            Ok(Ok(_)) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some(format!("no response within {ANSWER_TIMEOUT:?}")),
        };
        let status = ClusterStatus {
            store_error,
            has_leader: self.storage.is_led(),
            // Only Buckets read the store, so ComponentStatus works while it is down.
            buckets: match row.kind.names.namespaced {
                true => self.storage.key_value().ledgers(None).await?,
                false => Vec::new(),
            },
        };
        let objects = row.kind.rules.list_virtual(&status).into_iter();
        let entries = objects.filter_map(|object| {
            let name = object.meta().name.as_deref()?;
            let key = ObjectKey::new(object.meta().namespace.as_deref(), name);
            let json = object.to_json().ok()?;
            // A virtual object has no revision.
            let entry = Arc::new(Entry::new(key.clone(), 0, json.into()));
            Some((key, Some(entry), 0))
        });
        let cache = ResourceCache::new(row.kind.clone());
        cache.apply(entries.collect(), self.storage.revision());
        Ok(ServedResource {
            kind: row.kind,
            cache: Arc::new(cache),
        })
    }

    /// Waits until the cache of a kind holds every write acknowledged before this call.
    ///
    /// # Errors
    /// 504 if that takes long; 503 if the store has no leader.
    pub async fn fresh(&self, resource: Resource<'_>) -> Result<()> {
        if !resource.kind.is_from_server() {
            self.storage.fresh().await?;
        }
        Ok(())
    }
}
