//! `wasi:keyvalue`: buckets of the pod's namespace, accessed through the API server.
//!
//! The pod lists its buckets in [`ANNOTATION`].

use super::bucket_client::Calls;
use async_trait::async_trait;
use bytes::Bytes;
use euston_api::keyvalue::{
    ANNOTATION, CallResponse, DEFAULT_BUCKET, DEFAULT_BUCKET_ALIAS, Delete, Found, Get, Increment,
    List, Pair, Set, Swap, Verb, declared,
};
use euston_api::names;
use euston_sandbox::{KeyValue, KeyValueError, LogLevel, Output, Swapped, Versioned};
use euston_spin::{PREFIX_ANNOTATION, own_bucket};
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The buckets that a pod declares.
pub(crate) fn of_pod(calls: &Arc<Calls>, pod: &Pod, output: Arc<dyn Output>) -> Arc<dyn KeyValue> {
    Arc::new(Buckets {
        calls: calls.clone(),
        namespace: pod.metadata.namespace.clone().unwrap_or_default(),
        declared: Declared::of(pod),
        output,
        told: AtomicBool::new(false),
    })
}

/// The buckets in a pod's annotations.
pub(crate) struct Declared {
    names: Vec<String>,
    /// The application, if it has buckets of its own.
    prefix: Option<String>,
}

impl Declared {
    pub(crate) fn of(pod: &Pod) -> Self {
        let annotation = |key| pod.metadata.annotations.as_ref()?.get(key);
        let names = declared(annotation(ANNOTATION).map(String::as_str));
        Self {
            names: names.map(str::to_owned).collect(),
            prefix: annotation(PREFIX_ANNOTATION).cloned(),
        }
    }

    /// The bucket for a guest's name: the application's own, unless the pod declares only the shared one.
    pub(crate) fn resolve(&self, name: &str) -> Option<String> {
        let shared = bucket_of(name)?;
        let own = self.prefix.as_ref().map(|app| own_bucket(app, &shared));
        let own = own.filter(|own| self.names.contains(own) || !self.names.contains(&shared));
        Some(own.unwrap_or(shared))
    }
}

/// The bucket that a guest means by a name, if any.
fn bucket_of(name: &str) -> Option<String> {
    let is_label = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if name.is_empty() || name == DEFAULT_BUCKET_ALIAS {
        Some(DEFAULT_BUCKET.to_owned())
    } else if names::dns1123_subdomain(name).is_empty() {
        Some(name.to_owned())
    } else {
        is_label.then(|| euston_spin::bucket_name(name))
    }
}

struct Buckets {
    calls: Arc<Calls>,
    namespace: String,
    declared: Declared,
    /// Where a denial is explained, once: the guest's error has no room for a reason.
    output: Arc<dyn Output>,
    told: AtomicBool,
}

impl Buckets {
    async fn call(&self, bucket: &str, verb: Verb) -> Result<CallResponse, KeyValueError> {
        let result = self.calls.call(&self.namespace, bucket, verb).await;
        result.map_err(|error| KeyValueError::Other(error.to_string()))
    }
}

fn versioned(found: Found) -> Option<Versioned> {
    let Found { version, value } = found;
    (version > 0).then_some(Versioned { version, value })
}

#[async_trait]
impl KeyValue for Buckets {
    fn open(&self, name: &str) -> Result<String, KeyValueError> {
        let name = self
            .declared
            .resolve(name)
            .ok_or(KeyValueError::NoSuchStore)?;
        if !self.declared.names.contains(&name) {
            if !self.told.swap(true, Ordering::Relaxed) {
                let message = format!(
                    "the pod may not open the bucket {name:?}: it declares {:?}; name it in the annotation {ANNOTATION} of the pod",
                    self.declared.names
                );
                self.output.log(LogLevel::Warn, "wasi:keyvalue", &message);
            }
            return Err(KeyValueError::AccessDenied);
        }
        Ok(name)
    }

    async fn get(
        &self,
        bucket: &str,
        keys: Vec<String>,
        values: bool,
    ) -> Result<Vec<Option<Versioned>>, KeyValueError> {
        let without_values = !values;
        let get = Get {
            keys,
            without_values,
        };
        let answer = self.call(bucket, Verb::Get(get)).await?;
        Ok(answer.found.into_iter().map(versioned).collect())
    }

    async fn list(
        &self,
        bucket: &str,
        after: Option<String>,
    ) -> Result<(Vec<String>, bool), KeyValueError> {
        let list = List {
            after,
            ..List::default()
        };
        let answer = self.call(bucket, Verb::List(list)).await?;
        Ok((answer.keys, answer.more))
    }

    async fn set(&self, bucket: &str, pairs: Vec<(String, Bytes)>) -> Result<(), KeyValueError> {
        let pairs = pairs.into_iter().map(|(key, value)| Pair { key, value });
        let pairs = pairs.collect();
        self.call(bucket, Verb::Set(Set { pairs })).await.map(drop)
    }

    async fn delete(&self, bucket: &str, keys: Vec<String>) -> Result<(), KeyValueError> {
        let delete = Verb::Delete(Delete { keys });
        self.call(bucket, delete).await.map(drop)
    }

    async fn increment(&self, bucket: &str, key: String, delta: i64) -> Result<i64, KeyValueError> {
        let increment = Verb::Increment(Increment { key, delta });
        Ok(self.call(bucket, increment).await?.number)
    }

    async fn swap(
        &self,
        bucket: &str,
        key: String,
        version: u64,
        value: Bytes,
    ) -> Result<Swapped, KeyValueError> {
        let swap = Swap {
            key,
            version,
            value,
        };
        let mut answer = self.call(bucket, Verb::Swap(swap)).await?;
        Ok(match answer.moved {
            false => Swapped::Done,
            true => Swapped::Moved(answer.found.pop().and_then(versioned)),
        })
    }
}
