//! Spin's key-value interface: 2.0.0 blocks, 3.0.0 is asynchronous.

use super::bucket::{Bucket, Listing, Reply, bucket_methods, convert_error, reply};
use crate::host::HasGuest;
use crate::limits::Reservation;
use crate::state::Guest;
use fermyon::spin::key_value as v2;
use spin::key_value::key_value as v3;
use std::pin::Pin;
use std::task::{Context, Poll};
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Accessor, Destination, FutureReader, Resource, StreamProducer, StreamReader, StreamResult,
};

wasmtime::component::bindgen!({
    path: "../wit/keyvalue-spin.wit",
    imports: { default: async | trappable },
    with: {
        "fermyon:spin/key-value.store": crate::host::keyvalue::bucket::Bucket,
        "spin:key-value/key-value.store": crate::host::keyvalue::bucket::Bucket,
    },
});

convert_error!(v2::Error);
convert_error!(v3::Error);

impl v2::Host for Guest {}

impl v2::HostStore for Guest {
    bucket_methods!(v2::Error);

    async fn open(&mut self, label: String) -> Reply<Resource<Bucket>, v2::Error> {
        Bucket::open(self, &label)
    }

    async fn get_keys(&mut self, bucket: Resource<Bucket>) -> Reply<Vec<String>, v2::Error> {
        let listing = self.table.get(&bucket)?.all_keys(self.limits.accounts());
        reply(listing.await.map(|listing| listing.keys.into()))
    }
}

impl v3::Host for Guest {}

impl v3::HostStore for Guest {
    async fn drop(&mut self, bucket: Resource<Bucket>) -> wasmtime::Result<()> {
        v2::HostStore::drop(self, bucket).await
    }
}

/// Begins a call. A guest can have thousands in flight, so their arguments count towards its memory limit.
pub(super) fn begin<T>(
    store: &Accessor<T, HasGuest>,
    bucket: &Resource<Bucket>,
    bytes: usize,
) -> wasmtime::Result<(Bucket, Reservation)> {
    store.with(|mut store| {
        let guest = store.get();
        Ok((
            guest.table.get(bucket)?.clone(),
            guest.limits.reserve(bytes as u64)?,
        ))
    })
}

impl<T> v3::HostStoreWithStore<T> for HasGuest {
    async fn open(store: &Accessor<T, Self>, label: String) -> Reply<Resource<Bucket>, v3::Error> {
        store.with(|mut store| Bucket::open(store.get(), &label))
    }

    async fn get(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        key: String,
    ) -> Reply<Option<Vec<u8>>, v3::Error> {
        let (bucket, _memory) = begin(store, &bucket, key.len())?;
        reply(bucket.get(key).await)
    }

    async fn set(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        key: String,
        value: Vec<u8>,
    ) -> Reply<(), v3::Error> {
        let (bucket, _memory) = begin(store, &bucket, key.len() + value.len())?;
        reply(bucket.set(vec![(key, value)]).await)
    }

    async fn delete(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        key: String,
    ) -> Reply<(), v3::Error> {
        let (bucket, _memory) = begin(store, &bucket, key.len())?;
        reply(bucket.delete(vec![key]).await)
    }

    async fn exists(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
        key: String,
    ) -> Reply<bool, v3::Error> {
        let (bucket, _memory) = begin(store, &bucket, key.len())?;
        reply(bucket.exists(key).await)
    }

    async fn get_keys(
        store: &Accessor<T, Self>,
        bucket: Resource<Bucket>,
    ) -> wasmtime::Result<(StreamReader<String>, FutureReader<Result<(), v3::Error>>)> {
        let (bucket, _) = begin(store, &bucket, 0)?;
        let accounts = store.with(|mut store| store.get().limits.accounts());
        let (listing, result) = match bucket.all_keys(accounts).await {
            Ok(listing) => (listing, Ok(())),
            Err(error) => (Listing::default(), Err(error.into())),
        };
        store.with(|mut store| {
            let keys = StreamReader::new(&mut store, listing)?;
            let result = FutureReader::new(&mut store, async { wasmtime::error::Ok(result) })?;
            Ok((keys, result))
        })
    }
}

impl<D> StreamProducer<D> for Listing {
    type Item = String;
    type Buffer = Option<String>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: StoreContextMut<'a, D>,
        mut destination: Destination<'a, String, Option<String>>,
        _: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let Some(key) = self.keys.pop_front() else {
            return Poll::Ready(Ok(StreamResult::Dropped));
        };
        destination.set_buffer(Some(key));
        Poll::Ready(Ok(StreamResult::Completed))
    }
}
