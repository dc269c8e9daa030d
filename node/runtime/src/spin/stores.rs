//! A component's key-value stores: the labels of its `key_value_stores`, each with its backend.

use super::redis_store::RedisStore;
use crate::error::ConfigResult;
use crate::host::keyvalue::Declared;
use crate::host::resources::PodResources;
use crate::triggers::LOG_CONTEXT;
use async_trait::async_trait;
use bytes::Bytes;
use euston_sandbox::databases::redis;
use euston_sandbox::{KeyValue, KeyValueError, LogLevel, Output, Swapped, Versioned};
use euston_spin::{Component, KeyValueStore, RuntimeConfig};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A backend, and the store's name there.
type Store = (Arc<dyn KeyValue>, String);

pub(super) struct Stores {
    component: String,
    by_label: BTreeMap<String, Store>,
    output: Arc<dyn Output>,
}

impl Stores {
    pub(super) fn new(
        component: &Component,
        config: &RuntimeConfig,
        resources: &PodResources<'_>,
    ) -> ConfigResult<Self> {
        let mut by_label = BTreeMap::new();
        for label in &component.key_value_stores {
            let store: Store = match config.key_value_store(label) {
                KeyValueStore::Bucket(name) => {
                    let resolved = Declared::of(resources.pod).resolve(&name);
                    (resources.buckets(), resolved.unwrap_or(name))
                }
                KeyValueStore::Redis { url } => {
                    redis::check_address(&url)
                        .map_err(|error| format!("key-value store {label:?}: {error}"))?;
                    (Arc::new(RedisStore(resources.pools())), url)
                }
            };
            by_label.insert(label.clone(), store);
        }
        Ok(Self {
            component: component.id.clone(),
            by_label,
            output: resources.output.clone(),
        })
    }

    fn store(&self, label: &str) -> Result<&Store, KeyValueError> {
        self.by_label.get(label).ok_or_else(|| {
            let message = format!(
                "component {:?} may not open the store {label:?}; add it to key_value_stores",
                self.component
            );
            self.output.log(LogLevel::Warn, LOG_CONTEXT, &message);
            KeyValueError::AccessDenied
        })
    }
}

#[async_trait]
impl KeyValue for Stores {
    fn open(&self, label: &str) -> Result<String, KeyValueError> {
        let (backend, name) = self.store(label)?;
        backend.open(name).map(|_| label.to_owned())
    }

    async fn get(
        &self,
        label: &str,
        keys: Vec<String>,
        values: bool,
    ) -> Result<Vec<Option<Versioned>>, KeyValueError> {
        let (backend, name) = self.store(label)?;
        backend.get(name, keys, values).await
    }

    async fn list(
        &self,
        label: &str,
        after: Option<String>,
    ) -> Result<(Vec<String>, bool), KeyValueError> {
        let (backend, name) = self.store(label)?;
        backend.list(name, after).await
    }

    async fn set(&self, label: &str, pairs: Vec<(String, Bytes)>) -> Result<(), KeyValueError> {
        let (backend, name) = self.store(label)?;
        backend.set(name, pairs).await
    }

    async fn delete(&self, label: &str, keys: Vec<String>) -> Result<(), KeyValueError> {
        let (backend, name) = self.store(label)?;
        backend.delete(name, keys).await
    }

    async fn increment(&self, label: &str, key: String, delta: i64) -> Result<i64, KeyValueError> {
        let (backend, name) = self.store(label)?;
        backend.increment(name, key, delta).await
    }

    async fn swap(
        &self,
        label: &str,
        key: String,
        version: u64,
        value: Bytes,
    ) -> Result<Swapped, KeyValueError> {
        let (backend, name) = self.store(label)?;
        backend.swap(name, key, version, value).await
    }
}
