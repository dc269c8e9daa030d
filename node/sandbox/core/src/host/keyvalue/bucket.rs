//! An open bucket: the operations that the interfaces have in common.

use super::{KeyValue, KeyValueError, Versioned};
use crate::limits::{MemoryAccounts, Reservation};
use crate::state::Guest;
use crate::trace::TracedKeyValue;
use std::collections::VecDeque;
use std::sync::Arc;
use wasmtime::component::Resource;

/// A trap, or the result that the guest gets.
pub(super) type Reply<T, E> = wasmtime::Result<Result<T, E>>;

pub(super) fn reply<T, E: From<KeyValueError>>(result: Result<T, KeyValueError>) -> Reply<T, E> {
    Ok(result.map_err(E::from))
}

/// A guest's handle to a bucket.
#[derive(Clone)]
pub struct Bucket {
    pub(super) backend: Arc<dyn KeyValue>,
    pub(super) name: Arc<str>,
    /// Where the last listing by offset ended: the offset, and the key before it.
    position: (u64, Option<String>),
}

impl Bucket {
    pub(super) fn open<E: From<KeyValueError>>(
        guest: &mut Guest,
        name: &str,
    ) -> Reply<Resource<Self>, E> {
        let Some(mut backend) = guest.services.key_value.clone() else {
            return reply(Err(KeyValueError::AccessDenied));
        };
        if guest.trace_scope().is_traced() {
            backend = Arc::new(TracedKeyValue(backend, guest.trace_scope().clone()));
        }
        let name = match backend.open(name) {
            Ok(name) => name.into(),
            Err(error) => return reply(Err(error)),
        };
        Ok(Ok(guest.table.push(Self {
            backend,
            name,
            position: (0, None),
        })?))
    }

    pub(super) async fn entry(
        &self,
        key: String,
        with_value: bool,
    ) -> Result<Option<Versioned>, KeyValueError> {
        let found = self.backend.get(&self.name, vec![key], with_value).await?;
        Ok(found.into_iter().next().flatten())
    }

    pub(super) async fn get(&self, key: String) -> Result<Option<Vec<u8>>, KeyValueError> {
        Ok(self.entry(key, true).await?.map(|found| found.value.into()))
    }

    pub(super) async fn exists(&self, key: String) -> Result<bool, KeyValueError> {
        Ok(self.entry(key, false).await?.is_some())
    }

    pub(super) async fn get_many(
        &self,
        keys: Vec<String>,
    ) -> Result<Vec<(String, Option<Vec<u8>>)>, KeyValueError> {
        let found = self.backend.get(&self.name, keys.clone(), true).await?;
        let values = found.into_iter().map(|found| Some(found?.value.into()));
        Ok(keys.into_iter().zip(values).collect())
    }

    pub(super) async fn set(&self, pairs: Vec<(String, Vec<u8>)>) -> Result<(), KeyValueError> {
        let pairs = pairs.into_iter().map(|(key, value)| (key, value.into()));
        self.backend.set(&self.name, pairs.collect()).await
    }

    pub(super) async fn delete(&self, keys: Vec<String>) -> Result<(), KeyValueError> {
        self.backend.delete(&self.name, keys).await
    }

    pub(super) async fn increment(&self, key: String, delta: i64) -> Result<i64, KeyValueError> {
        self.backend.increment(&self.name, key, delta).await
    }

    /// The page of keys after `after`, and the cursor of the next page.
    pub(super) async fn page(
        &self,
        after: Option<String>,
    ) -> Result<(Vec<String>, Option<String>), KeyValueError> {
        let (keys, more) = self.backend.list(&self.name, after).await?;
        let cursor = keys.last().filter(|_| more).cloned();
        Ok((keys, cursor))
    }

    /// The page that starts at `offset`, and the offset of the next page. Consecutive calls read each page once.
    pub(super) async fn page_at(
        &mut self,
        offset: u64,
    ) -> Result<(Vec<String>, Option<u64>), KeyValueError> {
        if self.position.0 > offset {
            self.position = (0, None);
        }
        loop {
            let (start, after) = std::mem::take(&mut self.position);
            let (keys, cursor) = self.page(after).await?;
            let next = cursor.is_some().then_some(start + keys.len() as u64);
            self.position = (next.unwrap_or(0), cursor);
            if next.is_none_or(|next| next > offset) {
                let skipped = usize::try_from(offset - start).unwrap_or(usize::MAX);
                return Ok((keys.into_iter().skip(skipped).collect(), next));
            }
        }
    }

    /// All keys, for Spin's interface, which has no paging.
    pub(super) async fn all_keys(
        &self,
        accounts: MemoryAccounts,
    ) -> Result<Listing, KeyValueError> {
        let (mut listing, mut after) = (Listing::default(), None);
        loop {
            let (keys, cursor) = self.page(after).await?;
            let bytes = crate::host::arguments::size_of_names(&keys);
            let memory = accounts.reserve(bytes as u64);
            listing
                .memory
                .push(memory.map_err(|error| KeyValueError::Other(error.to_string()))?);
            listing.keys.extend(keys);
            after = cursor;
            if after.is_none() {
                return Ok(listing);
            }
        }
    }
}

/// Keys that the host holds for a guest, within its memory limit.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) keys: VecDeque<String>,
    memory: Vec<Reservation>,
}

/// Converts backend errors to an interface's `error` variant.
macro_rules! convert_error {
    ($error:ty) => {
        impl From<$crate::KeyValueError> for $error {
            fn from(error: $crate::KeyValueError) -> Self {
                match error {
                    $crate::KeyValueError::NoSuchStore => Self::NoSuchStore,
                    $crate::KeyValueError::AccessDenied => Self::AccessDenied,
                    $crate::KeyValueError::Other(message) => Self::Other(message),
                }
            }
        }
    };
}

/// The methods that the blocking interfaces declare alike, apart from the error type.
macro_rules! bucket_methods {
    ($error:ty) => {
        async fn get(
            &mut self,
            bucket: Resource<Bucket>,
            key: String,
        ) -> Reply<Option<Vec<u8>>, $error> {
            reply(self.table.get(&bucket)?.get(key).await)
        }

        async fn set(
            &mut self,
            bucket: Resource<Bucket>,
            key: String,
            value: Vec<u8>,
        ) -> Reply<(), $error> {
            let _memory = $crate::host::arguments::charge(&self.limits, key.len() + value.len())?;
            reply(self.table.get(&bucket)?.set(vec![(key, value)]).await)
        }

        async fn delete(&mut self, bucket: Resource<Bucket>, key: String) -> Reply<(), $error> {
            reply(self.table.get(&bucket)?.delete(vec![key]).await)
        }

        async fn exists(&mut self, bucket: Resource<Bucket>, key: String) -> Reply<bool, $error> {
            reply(self.table.get(&bucket)?.exists(key).await)
        }

        async fn drop(&mut self, bucket: Resource<Bucket>) -> wasmtime::Result<()> {
            self.table.delete(bucket)?;
            Ok(())
        }
    };
}

/// What both drafts of `wasi:keyvalue` declare alike: `open` and the `batch` interface.
macro_rules! draft_functions {
    () => {
        impl store::Host for Guest {
            async fn open(&mut self, name: String) -> Reply<Resource<Bucket>, Error> {
                Bucket::open(self, &name)
            }
        }

        impl batch::Host for Guest {
            async fn get_many(
                &mut self,
                bucket: Resource<Bucket>,
                keys: Vec<String>,
            ) -> Reply<Vec<Option<(String, Vec<u8>)>>, Error> {
                let pairs = self.table.get(&bucket)?.get_many(keys).await;
                let present = |(key, value)| Some(key).zip(value);
                reply(pairs.map(|pairs| pairs.into_iter().map(present).collect()))
            }

            async fn set_many(
                &mut self,
                bucket: Resource<Bucket>,
                pairs: Vec<(String, Vec<u8>)>,
            ) -> Reply<(), Error> {
                let sizes = pairs.iter().map(|(key, value)| key.len() + value.len());
                let _memory = $crate::host::arguments::charge(&self.limits, sizes.sum())?;
                reply(self.table.get(&bucket)?.set(pairs).await)
            }

            async fn delete_many(
                &mut self,
                bucket: Resource<Bucket>,
                keys: Vec<String>,
            ) -> Reply<(), Error> {
                reply(self.table.get(&bucket)?.delete(keys).await)
            }
        }
    };
}

pub(super) use {bucket_methods, convert_error, draft_functions};
