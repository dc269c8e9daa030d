//! The served resources: each is a kind with its cache. Admission and the registry both build on this module.

pub mod metadata;
pub mod table;

use std::slice;
use std::sync::Arc;

use euston_access::User;
use euston_kinds::X509Validators;
use euston_model::error::{ApiError, Result};
use euston_model::kind::Kind;

use crate::storage::{Entry, ObjectKey, ResourceCache};

/// The built-in kinds.
pub fn builtin() -> Vec<Kind> {
    euston_kinds::builtin(X509Validators {
        request: |pem| {
            euston_tls::read_request(pem)
                .map(drop)
                .map_err(|e| e.to_string())
        },
        bundle: |pem| euston_tls::read_bundle(pem).map_err(|e| e.to_string()),
    })
}

/// The resource that a request addresses, and the requesting user.
#[derive(Clone, Copy)]
pub struct Resource<'a> {
    /// The kind.
    pub kind: &'a Arc<Kind>,
    /// Its objects.
    pub cache: &'a Arc<ResourceCache>,
    /// The requesting user. `None` for this server's own requests.
    pub by: Option<&'a User>,
}

impl<'a> Resource<'a> {
    /// The same, on behalf of `user`.
    #[must_use]
    pub fn asked_by(self, user: &'a User) -> Self {
        Resource {
            by: Some(user),
            ..self
        }
    }
}

impl Resource<'_> {
    /// 404 for an object of this kind.
    pub fn not_found(&self, name: &str) -> ApiError {
        ApiError::not_found(&self.kind.names.group, &self.kind.names.plural, name)
    }

    pub(crate) fn stale(&self, name: &str) -> ApiError {
        ApiError::stale(&self.kind.names.group, &self.kind.names.plural, name)
    }

    pub(crate) fn conflict(&self, name: &str, why: &str) -> ApiError {
        ApiError::conflict(&self.kind.names.group, &self.kind.names.plural, name, why)
    }

    /// The object at `key` as the cache has it.
    ///
    /// # Errors
    /// 404; 500 if it cannot be converted.
    pub async fn find(&self, key: &ObjectKey) -> Result<Arc<Entry>> {
        let entry = self.cache.get(key);
        let entry = entry.ok_or_else(|| self.not_found(name_of(key)))?;
        self.cache.convert(slice::from_ref(&entry)).await?;
        Ok(entry)
    }

    /// Converts objects, and falls back to their stored version: they must remain deletable after their conversion webhook
    /// is gone.
    pub async fn show_if_possible(&self, entries: &[Arc<Entry>]) {
        if self.by.is_none() {
            return;
        }
        if let Err(error) = self.cache.convert(entries).await {
            let kind = &self.kind.names.kind;
            tracing::warn!(kind, %error, "conversion failed; using the stored version of the objects");
        }
    }
}

/// The name in a key.
pub(crate) fn name_of(key: &ObjectKey) -> &str {
    key.as_str().rsplit('/').next().unwrap_or_default()
}

/// The namespace in a key.
pub(crate) fn namespace_of(key: &ObjectKey) -> Option<&str> {
    key.as_str().split_once('/').map(|(namespace, _)| namespace)
}
