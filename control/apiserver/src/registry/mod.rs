//! The verbs, implemented once for all kinds and independent of HTTP.
//!
//! A write takes a resource, a key and a decoded object through the same steps for every kind: defaulting, admission,
//! validation by the kind's strategy, and a transaction that requires the object to be unchanged.

mod apply;
mod create;
mod database_users;
mod delete;
mod full_store;
mod migrated_fields;
mod ownership;
mod starting_pods;
mod update;
mod virtual_kinds;

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use euston_model::error::{ApiError, Result};
use euston_model::kind::Kind;
use euston_model::managed_fields::{Parts, join};
use euston_model::object::BoxObject;
use euston_model::options::{FieldValidation, WriteOptions};

use self::starting_pods::StartingPods;
use crate::admission::{self, Admission};
use crate::resources::Resource;
use crate::resources::table::{ServedResource, Table};
use crate::storage::{AdmissionPrecondition, Entry, ObjectKey, Storage};

pub use apply::ApplyConfiguration;
pub use update::{Precondition, name_mismatch};

/// The largest object that is stored, in bytes of JSON: etcd's and so Kubernetes' bound.
pub const OBJECT_BYTES_MAX: usize = 3 << 19;

/// Attempts of a conflicting write before the client is told to retry. It is high because servers
/// that write under one quota win in random order.
const ATTEMPTS_MAX: usize = 64;

/// How long a write waits for this server's own cache, which trails the store by less than a millisecond.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The encoding steps of the write path.
impl Resource<'_> {
    /// Encodes the object for storage, without `managedFields`.
    fn encode(&self, object: &BoxObject) -> Result<Vec<u8>> {
        let json = self.kind.rules.encode(object.as_ref());
        json.map_err(ApiError::internal)
    }

    /// The bytes to store: an encoded object joined with its `managedFields`.
    fn seal(&self, lean: Vec<u8>, owners: Option<&[u8]>) -> Result<Bytes> {
        let json = join(lean, owners);
        if json.len() > OBJECT_BYTES_MAX {
            return Err(ApiError::too_large(OBJECT_BYTES_MAX));
        }
        Ok(json.into())
    }

    /// A cache entry for stored bytes.
    fn entry(&self, key: &ObjectKey, revision: u64, stored: Bytes) -> Arc<Entry> {
        Arc::new(Entry::of(self.kind, key.clone(), revision, stored))
    }

    /// Converts bytes that are about to be stored to the served version, if that needs a webhook.
    /// The webhook is called before the write.
    async fn foreseen(&self, key: &ObjectKey, stored: &Bytes) -> Result<Option<Arc<Entry>>> {
        if !self.kind.is_foreign(stored) {
            return Ok(None);
        }
        let entry = self.entry(key, 0, stored.clone());
        self.cache.convert(slice::from_ref(&entry)).await?;
        Ok(Some(entry))
    }

    /// The entry to return for bytes that were stored at `revision`.
    fn saved(
        &self,
        key: &ObjectKey,
        revision: u64,
        stored: Bytes,
        foreseen: Option<Arc<Entry>>,
    ) -> Arc<Entry> {
        match foreseen {
            Some(entry) => Arc::new(entry.at(revision)),
            None => self.entry(key, revision, stored),
        }
    }

    /// Decodes an entry whose [`parts`](Entry::parts) are already split.
    fn decode_stored(&self, entry: &Entry, parts: &Parts<'_>) -> Result<BoxObject> {
        let as_stored = entry.is_as_stored();
        let json = if as_stored {
            &*parts.lean
        } else {
            &entry.value[..]
        };
        self.kind.rules.decode_stored(json).map_err(|e| {
            ApiError::internal(format!(
                "the stored {} {:?} cannot be decoded: {e}",
                self.kind.names.kind,
                entry.key.as_str()
            ))
        })
    }
}

/// The precondition for a write of this kind whose admission read the caches at revision `seen`.
fn admission_precondition(kind: &Kind, seen: Option<u64>) -> AdmissionPrecondition {
    AdmissionPrecondition {
        seen,
        changed: admission::decides_by(kind),
    }
}

/// Whether an optimistic attempt must not be retried. After a store failure, the write may or may
/// not have happened. Any other rejection is checked again with fresh caches.
fn is_final(error: &ApiError) -> bool {
    error.code >= 500 || error.code == 429
}

/// The result of a write or of a dry run.
pub struct Saved {
    /// The resulting object.
    pub entry: Arc<Entry>,
    /// Whether the write created it.
    pub created: bool,
    /// Warnings for the client.
    pub warnings: Vec<String>,
}

/// All kinds and their objects.
pub struct Registry {
    table: Arc<Table>,
    storage: Arc<Storage>,
    admission: Admission,
    starting_pods: StartingPods,
}

euston_auto_traits::send_and_sync!(Registry: table, storage, admission, starting_pods);

impl Registry {
    /// A registry over the table's kinds and the storage that their caches follow.
    pub fn new(table: Arc<Table>, storage: Arc<Storage>, admission: Admission) -> Self {
        Registry {
            table,
            storage,
            admission,
            starting_pods: StartingPods::default(),
        }
    }

    /// The table of kinds.
    pub fn table(&self) -> &Arc<Table> {
        &self.table
    }

    /// The storage layer.
    pub fn storage(&self) -> &Arc<Storage> {
        &self.storage
    }

    /// The admission chain.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// The resource currently served under a group, version and plural name.
    pub fn resource(&self, group: &str, version: &str, plural: &str) -> Option<ServedResource> {
        self.table.find(group, version, plural)
    }

    /// Reads the latest version of the object at `key`.
    ///
    /// # Errors
    /// 404; 504 if the caches lag for too long.
    pub async fn get(&self, resource: Resource<'_>, key: &ObjectKey) -> Result<Arc<Entry>> {
        self.fresh(resource).await?;
        resource.find(key).await
    }

    /// Decodes a request's body as an object of this kind.
    ///
    /// # Errors
    /// 400 with the path of what cannot be read; in strict mode also for unknown
    /// and duplicate fields, which are otherwise returned as warnings.
    pub fn decode(
        &self,
        resource: Resource<'_>,
        json: &[u8],
        validation: FieldValidation,
    ) -> Result<(BoxObject, Vec<String>)> {
        self.decode_after(Vec::new(), resource, json, validation)
    }

    /// As [`decode`](Self::decode), with the `findings` of the YAML or patch that the JSON was made from.
    ///
    /// # Errors
    /// The same.
    pub fn decode_after(
        &self,
        mut findings: Vec<String>,
        resource: Resource<'_>,
        json: &[u8],
        validation: FieldValidation,
    ) -> Result<(BoxObject, Vec<String>)> {
        let names = &resource.kind.names;
        let cannot = |why: String| {
            ApiError::bad_request(format!(
                "{} in version {:?} cannot be handled as a {}: {why}",
                names.kind, names.version, names.kind
            ))
        };
        let (object, own) = resource.kind.rules.decode(json).map_err(cannot)?;
        findings.extend(own);
        match validation {
            FieldValidation::Ignore => Ok((object, Vec::new())),
            FieldValidation::Strict if !findings.is_empty() => Err(cannot(format!(
                "strict decoding error: {}",
                findings.join(", ")
            ))),
            FieldValidation::Strict | FieldValidation::Warn => Ok((object, findings)),
        }
    }

    /// Whether to try a write optimistically, without first syncing the caches with the leader. The
    /// sync takes as long as the write and rarely finds anything. If the caches were stale, the
    /// store rejects the write ([`AdmissionPrecondition`]).
    fn may_try(&self, resource: Resource<'_>, options: &WriteOptions) -> bool {
        // The store never checks a dry run. Writes to admission inputs would invalidate each other.
        // Policies and webhooks may depend on any data and should not run twice.
        !self.storage.is_alone()
            && !options.dry_run
            && !admission::decides_by(resource.kind)
            && !self.admission.has_dynamic()
    }

    /// Waits until this server's caches have the write at `revision`, if its kind affects
    /// decisions. A revocation is thus in effect here as soon as its response arrives.
    async fn settled(&self, resource: Resource<'_>, revision: u64) {
        if resource.kind.decides
            && let Err(error) = self.storage.wait_for(revision, SETTLE_TIMEOUT).await
        {
            // The write succeeded. Only this server's caches lag.
            tracing::warn!(%error, kind = resource.kind.names.kind, "a committed write has not reached this server's authorization and admission caches yet");
        }
    }
}
