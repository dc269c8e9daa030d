//! Keeps each [`Record`] in a Secret in `kube-system`, where the quota and the policies of the Ingress's namespace do not apply.

use std::collections::HashMap;

use euston_client::errors::{is_already_exists, is_conflict, is_not_found, status};
use euston_client::{Api, ObjectKey};
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::{DeleteParams, ObjectMeta, Patch, PatchParams, PostParams, Preconditions};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::record::Record;

pub(crate) const NAMESPACE: &str = "kube-system";
/// Label on the Secret of a record, and annotation with the `namespace/name` of the Secret that the order is for.
pub(crate) const ORDER_FOR: &str = "euston.dev/acme-order-for";
const KEY: &str = "order.json";

/// A record, and the version that it was read at. Writes are conditional, because two leaders can overlap.
#[derive(Clone, Default)]
pub(crate) struct Stored {
    pub(crate) record: Record,
    version: Option<String>,
}

pub(crate) struct Store {
    secrets: Api<Secret>,
    /// Records whose last write failed.
    unsaved: Mutex<HashMap<ObjectKey, Stored>>,
}

/// The Secret that a record is for.
pub(crate) fn target(record: &ObjectMeta) -> Option<ObjectKey> {
    let target = record.annotations.as_ref()?.get(ORDER_FOR)?;
    let (namespace, name) = target.split_once('/')?;
    let is_own = record.namespace.as_deref() == Some(NAMESPACE);
    is_own.then(|| ObjectKey::new(namespace, name))
}

/// Whether a write failed because the record was changed or deleted since it was read.
pub(crate) fn is_outdated(error: &kube::Error) -> bool {
    is_conflict(error) || is_already_exists(error) || is_not_found(error)
}

/// The API server's message, without the rest of its response.
pub(crate) fn message(error: &kube::Error) -> String {
    status(error).map_or_else(|| error.to_string(), |status| status.message.clone())
}

fn name(key: &ObjectKey) -> String {
    let digest = Sha256::digest(key.to_string());
    format!("acme-order-{}", hex::encode(&digest[..16]))
}

impl Store {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            secrets: Api::namespaced(client, NAMESPACE),
            unsaved: Mutex::default(),
        }
    }

    /// The stored record, or an empty one. Repeats a failed write first, so the result is never ahead of the store.
    pub(crate) async fn load(&self, key: &ObjectKey) -> kube::Result<Stored> {
        let unsaved = self.unsaved.lock().get(key).cloned();
        if let Some(mut stored) = unsaved {
            self.save(key, &mut stored).await?;
            return Ok(stored);
        }
        let Some(secret) = self.secrets.get_opt(&name(key)).await? else {
            return Ok(Stored::default());
        };
        let text = secret.data.as_ref().and_then(|data| data.get(KEY));
        let record = serde_json::from_slice(text.map_or(&[][..], |text| &text.0[..]));
        let record = record.unwrap_or_else(|_| {
            tracing::warn!(secret = %key, "the stored order is unreadable and is replaced");
            Record::default()
        });
        let version = secret.metadata.resource_version;
        Ok(Stored { record, version })
    }

    pub(crate) async fn save(&self, key: &ObjectKey, stored: &mut Stored) -> kube::Result<()> {
        let text = serde_json::to_string(&stored.record).map_err(kube::Error::SerdeError)?;
        let secret = Secret {
            metadata: ObjectMeta {
                name: Some(name(key)),
                resource_version: stored.version.clone(),
                labels: Some([(ORDER_FOR.to_owned(), key.namespace.to_string())].into()),
                annotations: Some([(ORDER_FOR.to_owned(), key.to_string())].into()),
                ..ObjectMeta::default()
            },
            string_data: Some([(KEY.to_owned(), text)].into()),
            ..Secret::default()
        };
        self.unsaved.lock().insert(key.clone(), stored.clone());
        let saved = if stored.version.is_some() {
            let (params, patch) = (PatchParams::default(), Patch::Merge(&secret));
            self.secrets.patch(&name(key), &params, &patch).await
        } else {
            self.secrets.create(&PostParams::default(), &secret).await
        };
        if saved.as_ref().err().is_none_or(is_outdated) {
            self.unsaved.lock().remove(key);
        }
        stored.version = saved?.metadata.resource_version;
        Ok(())
    }

    /// Drops a record that could not be written.
    pub(crate) fn forget(&self, key: &ObjectKey) {
        self.unsaved.lock().remove(key);
    }

    pub(crate) async fn delete(&self, key: &ObjectKey, stored: &Stored) -> kube::Result<()> {
        self.forget(key);
        if stored.version.is_none() {
            return Ok(());
        }
        let params = DeleteParams::default().preconditions(Preconditions {
            resource_version: stored.version.clone(),
            uid: None,
        });
        match self.secrets.delete(&name(key), &params).await {
            Err(error) if !is_not_found(&error) => Err(error),
            _ => Ok(()),
        }
    }
}
