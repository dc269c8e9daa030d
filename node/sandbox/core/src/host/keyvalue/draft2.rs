//! `wasi:keyvalue@0.2.0-draft2`.

use super::bucket::{Bucket, Reply, bucket_methods, convert_error, draft_functions, reply};
use super::{Swapped, Versioned};
use crate::state::Guest;
use std::borrow::Cow;
use wasi::keyvalue::atomics::CasError;
use wasi::keyvalue::store::{Error, KeyResponse};
use wasi::keyvalue::{atomics, batch, store};
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Component, Linker, Resource, Type};

wasmtime::component::bindgen!({
    path: "../wit/keyvalue-draft2.wit",
    imports: { default: async | trappable },
    with: {
        "wasi:keyvalue/store.bucket": crate::host::keyvalue::bucket::Bucket,
        "wasi:keyvalue/atomics.cas": Cas,
    },
});

const BATCH: &str = "wasi:keyvalue/batch@0.2.0-draft2";

/// A value up to this size is cached in the handle that read it, so that `current` need not read it again. With all the
/// handles that a sandbox may have, that is 16 MiB.
const CACHED_BYTES_MAX: usize = 4 << 10;

/// A compare-and-swap that a guest has begun.
pub struct Cas {
    bucket: Bucket,
    key: String,
    /// The version to replace; 0 if the key is absent.
    version: u64,
    /// That version's value, if it is small and the guest has not read it yet.
    cached: Option<Option<Vec<u8>>>,
}

impl Cas {
    fn new(bucket: Bucket, key: String, found: Option<Versioned>) -> Self {
        let version = found.as_ref().map_or(0, |found| found.version);
        let is_small = found
            .as_ref()
            .is_none_or(|found| found.value.len() <= CACHED_BYTES_MAX);
        let cached = is_small.then(|| found.map(|found| found.value.to_vec()));
        Self {
            bucket,
            key,
            version,
            cached,
        }
    }
}

convert_error!(Error);
draft_functions!();

impl store::HostBucket for Guest {
    bucket_methods!(Error);

    async fn list_keys(
        &mut self,
        bucket: Resource<Bucket>,
        cursor: Option<String>,
    ) -> Reply<KeyResponse, Error> {
        let page = self.table.get(&bucket)?.page(cursor).await;
        reply(page.map(|(keys, cursor)| KeyResponse { keys, cursor }))
    }
}

impl atomics::HostCas for Guest {
    async fn new(&mut self, bucket: Resource<Bucket>, key: String) -> Reply<Resource<Cas>, Error> {
        let bucket = self.table.get(&bucket)?.clone();
        match bucket.entry(key.clone(), true).await {
            Ok(found) => Ok(Ok(self.table.push(Cas::new(bucket, key, found))?)),
            Err(error) => reply(Err(error)),
        }
    }

    async fn current(&mut self, cas: Resource<Cas>) -> Reply<Option<Vec<u8>>, Error> {
        let cas = self.table.get_mut(&cas)?;
        if let Some(value) = cas.cached.take() {
            return Ok(Ok(value));
        }
        let found = cas.bucket.entry(cas.key.clone(), true).await;
        reply(found.map(|found| {
            // The swap is conditional on the value that the guest saw last.
            cas.version = found.as_ref().map_or(0, |found| found.version);
            found.map(|found| found.value.into())
        }))
    }

    async fn drop(&mut self, cas: Resource<Cas>) -> wasmtime::Result<()> {
        self.table.delete(cas)?;
        Ok(())
    }
}

impl atomics::Host for Guest {
    async fn increment(
        &mut self,
        bucket: Resource<Bucket>,
        key: String,
        delta: i64,
    ) -> Reply<i64, Error> {
        reply(self.table.get(&bucket)?.increment(key, delta).await)
    }

    async fn swap(&mut self, cas: Resource<Cas>, value: Vec<u8>) -> Reply<(), CasError> {
        let Cas {
            bucket,
            key,
            version,
            ..
        } = self.table.delete(cas)?;
        let _memory = crate::host::arguments::charge(&self.limits, value.len())?;
        let swapped = bucket
            .backend
            .swap(&bucket.name, key.clone(), version, value.into())
            .await;
        Ok(match swapped {
            Ok(Swapped::Done) => Ok(()),
            Ok(Swapped::Moved(found)) => Err(CasError::CasFailed(
                self.table.push(Cas::new(bucket, key, found))?,
            )),
            Err(error) => Err(CasError::StoreError(error.into())),
        })
    }
}

/// Spin's copy of this draft has the same version and another `get-many`: it returns pairs with an optional value instead of
/// optional pairs. Links that form for a component that imports it.
pub(crate) fn link_spin_batch(
    linker: &mut Cow<'_, Linker<Guest>>,
    component: &Component,
) -> wasmtime::Result<()> {
    let engine = component.engine();
    if let Some(batch) = component.component_type().get_import(engine, BATCH)
        && let ComponentItem::ComponentInstance(batch) = batch.ty
        && let Some(get_many) = batch.get_export(engine, "get-many")
        && let ComponentItem::ComponentFunc(get_many) = get_many.ty
        && let Some(Type::Result(result)) = get_many.results().next()
        && let Some(Type::List(list)) = result.ok()
        && let Type::Tuple(_) = list.ty()
    {
        let mut batch = linker.to_mut().allow_shadowing(true).instance(BATCH)?;
        batch.func_wrap_async(
            "get-many",
            |mut store, (bucket, keys): (Resource<Bucket>, Vec<String>)| {
                Box::new(async move {
                    let pairs = store.data_mut().table.get(&bucket)?.get_many(keys).await;
                    Ok((pairs.map_err(Error::from),))
                })
            },
        )?;
    }
    Ok(())
}
