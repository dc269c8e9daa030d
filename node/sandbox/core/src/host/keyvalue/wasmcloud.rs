//! `wasmcloud:keyvalue@0.2.0`.

use super::bucket::{Bucket, Reply, convert_error, reply};
use super::spin::begin;
use super::{KeyValueError, Swapped, Versioned};
use crate::host::HasGuest;
use crate::state::Guest;
use wasmcloud::keyvalue::cas::{CasOptions, CasResult, Entry};
use wasmcloud::keyvalue::types::{Error, KeyResponse, SetOptions};
use wasmcloud::keyvalue::{atomics, batch, cas, store, types};
use wasmtime::component::{Accessor, Resource};

wasmtime::component::bindgen!({
    path: "../wit/keyvalue-wasmcloud.wit",
    imports: { default: trappable },
    with: { "wasmcloud:keyvalue/types.bucket": crate::host::keyvalue::bucket::Bucket },
});

convert_error!(Error);

impl From<Versioned> for Entry {
    fn from(found: Versioned) -> Self {
        Self {
            value: found.value.into(),
            version: found.version.to_string(),
        }
    }
}

fn size_of_keys(keys: &[String]) -> usize {
    size_of_val(keys) + keys.iter().map(String::len).sum::<usize>()
}

async fn set(
    bucket: Bucket,
    key: String,
    value: Vec<u8>,
    options: SetOptions,
) -> Result<(), Error> {
    if options.ttl_ms.is_some() {
        let why =
            "ttl-ms is not supported; give the whole bucket a time to live with `euston kv ttl`";
        return Err(Error::Other(why.to_owned()));
    }
    if !options.if_not_exists {
        return Ok(bucket.set(vec![(key, value)]).await?);
    }
    match bucket
        .backend
        .swap(&bucket.name, key, 0, value.into())
        .await?
    {
        Swapped::Done => Ok(()),
        Swapped::Moved(_) => Err(Error::PreconditionFailed),
    }
}

/// Skips pages without a match, so that an empty result means that there is none.
async fn list_keys(
    bucket: Bucket,
    prefix: &str,
    mut after: Option<String>,
) -> Result<KeyResponse, KeyValueError> {
    loop {
        let (mut keys, cursor) = bucket.page(after).await?;
        keys.retain(|key| key.starts_with(prefix));
        if !keys.is_empty() || cursor.is_none() {
            return Ok(KeyResponse { keys, cursor });
        }
        after = cursor;
    }
}

/// The write is conditional on the version that met the preconditions.
async fn swap(
    bucket: Bucket,
    key: String,
    value: Vec<u8>,
    options: CasOptions,
) -> Result<CasResult, Error> {
    let (version, required) = (options.require_version, options.require_value);
    if version.is_none() && required.is_none() {
        return Err(Error::InvalidArgument);
    }
    let holds = |found: &Versioned| {
        version
            .iter()
            .all(|text| *text == found.version.to_string())
            && required.iter().all(|bytes| found.value == *bytes)
    };
    let value = bytes::Bytes::from(value);
    let mut current = bucket.entry(key.clone(), true).await?;
    // Repeats only after another write of an equal value. The request's timeout bounds that.
    while let Some(found) = current.take_if(|found| holds(found)) {
        let swap = (bucket.backend).swap(&bucket.name, key.clone(), found.version, value.clone());
        match swap.await? {
            Swapped::Done => return Ok(CasResult::Swapped),
            Swapped::Moved(found) => current = found,
        }
    }
    Ok(CasResult::Stale(current.map(Entry::from)))
}

impl types::Host for Guest {}
impl store::Host for Guest {}
impl atomics::Host for Guest {}
impl batch::Host for Guest {}
impl cas::Host for Guest {}

impl types::HostBucket for Guest {
    fn drop(&mut self, bucket: Resource<Bucket>) -> wasmtime::Result<()> {
        Ok(self.table.delete(bucket).map(drop)?)
    }
}

impl<T> store::HostWithStore<T> for HasGuest {
    async fn open(store: &Accessor<T, Self>, name: String) -> Reply<Resource<Bucket>, Error> {
        store.with(|mut store| Bucket::open(store.get(), &name))
    }
}

impl<T> types::HostBucketWithStore<T> for HasGuest {
    async fn get(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        key: String,
    ) -> Reply<Option<Vec<u8>>, Error> {
        let (bucket, _memory) = begin(store, &bucket, key.len())?;
        reply(bucket.get(key).await)
    }

    async fn set(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        key: String,
        value: Vec<u8>,
        options: Option<SetOptions>,
    ) -> Reply<(), Error> {
        let (bucket, _memory) = begin(store, &bucket, key.len() + value.len())?;
        let options = options.unwrap_or(SetOptions {
            ttl_ms: None,
            if_not_exists: false,
        });
        Ok(set(bucket, key, value, options).await)
    }

    async fn delete(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        key: String,
    ) -> Reply<(), Error> {
        let (bucket, _memory) = begin(store, &bucket, key.len())?;
        reply(bucket.delete(vec![key]).await)
    }

    async fn exists(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        key: String,
    ) -> Reply<bool, Error> {
        let (bucket, _memory) = begin(store, &bucket, key.len())?;
        reply(bucket.exists(key).await)
    }

    async fn list_keys(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        prefix: Option<String>,
        cursor: Option<String>,
    ) -> Reply<KeyResponse, Error> {
        let bytes = prefix.iter().chain(&cursor).map(String::len).sum();
        let (bucket, _memory) = begin(store, &bucket, bytes)?;
        reply(list_keys(bucket, &prefix.unwrap_or_default(), cursor).await)
    }
}

impl<T> atomics::HostWithStore<T> for HasGuest {
    async fn increment(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        key: String,
        delta: i64,
    ) -> Reply<i64, Error> {
        let (bucket, _memory) = begin(store, &bucket, key.len())?;
        reply(bucket.increment(key, delta).await)
    }
}

impl<T> batch::HostWithStore<T> for HasGuest {
    async fn get_many(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        keys: Vec<String>,
    ) -> Reply<Vec<Option<(String, Vec<u8>)>>, Error> {
        let (bucket, _memory) = begin(store, &bucket, size_of_keys(&keys))?;
        let present = |(key, value)| Some(key).zip(value);
        let pairs = bucket.get_many(keys).await;
        reply(pairs.map(|pairs| pairs.into_iter().map(present).collect()))
    }

    async fn set_many(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        pairs: Vec<(String, Vec<u8>)>,
    ) -> Reply<(), Error> {
        let bytes: usize = pairs
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        let (bucket, _memory) = begin(store, &bucket, size_of_val(&pairs[..]) + bytes)?;
        reply(bucket.set(pairs).await)
    }

    async fn delete_many(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        keys: Vec<String>,
    ) -> Reply<(), Error> {
        let (bucket, _memory) = begin(store, &bucket, size_of_keys(&keys))?;
        reply(bucket.delete(keys).await)
    }
}

impl<T> cas::HostWithStore<T> for HasGuest {
    async fn current(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        key: String,
    ) -> Reply<Option<Entry>, Error> {
        let (bucket, _memory) = begin(store, &bucket, key.len())?;
        let found = bucket.entry(key, true).await;
        reply(found.map(|found| found.map(Entry::from)))
    }

    async fn swap(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        key: String,
        value: Vec<u8>,
        options: CasOptions,
    ) -> Reply<CasResult, Error> {
        let required = options.require_value.as_ref().map_or(0, Vec::len)
            + options.require_version.as_ref().map_or(0, String::len);
        let (bucket, _memory) = begin(store, &bucket, key.len() + value.len() + required)?;
        Ok(swap(bucket, key, value, options).await)
    }
}
