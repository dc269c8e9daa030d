//! `wasmcloud:blobstore@0.1.0`: the same storage and limits, with asynchronous calls.

use super::directory::optional;
use super::native_streams::receive;
use super::streams::{Reader, Transfer};
use super::{BlobInfo, BlobName, Blobstore, Container, Names, blob_name, valid};
use crate::host::HasGuest;
use crate::limits::MemoryAccounts;
use crate::state::Guest;
use futures::StreamExt;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use wasmcloud::blobstore::types::{ContainerMetadata, Error, ObjectId, ObjectMetadata};
use wasmcloud::blobstore::{blobstore, container, types};
use wasmtime::component::{Accessor, Resource, StreamReader};

wasmtime::component::bindgen!({
    path: "../wit/blobstore-wasmcloud.wit",
    imports: { default: trappable },
    with: { "wasmcloud:blobstore/container.container": crate::host::blobstore::Container },
});

const NANOS_PER_SECOND: u64 = 1_000_000_000;

type Reply<T> = wasmtime::Result<Result<T, Error>>;
type Store<T> = Accessor<T, HasGuest>;

/// Runs an operation on the guest's store. `containers` tell a missing container from a missing object.
async fn call<T, R, F: Future<Output = io::Result<R>>>(
    store: &Store<T>,
    containers: &[&str],
    operation: impl FnOnce(Arc<Blobstore>) -> F,
) -> Result<R, Error> {
    let blobs = store.with(|mut store| store.get().services.blobstore.clone());
    let blobs = blobs.ok_or(Error::AccessDenied)?;
    let error = match operation(blobs.clone()).await {
        Ok(result) => return Ok(result),
        Err(error) => error,
    };
    if error.kind() != ErrorKind::NotFound {
        return Err(Error::Other(error.to_string()));
    }
    for &name in containers {
        let found = blobs.storage.container_created_at(name.to_owned()).await;
        if let Ok(None) = optional(found) {
            return Err(Error::NoSuchContainer);
        }
    }
    Err(Error::NoSuchObject)
}

fn name_of<T>(store: &Store<T>, this: &Resource<Container>) -> wasmtime::Result<String> {
    store.with(|mut store| Ok(store.get().table.get(this)?.0.clone()))
}

fn accounts<T>(store: &Store<T>) -> MemoryAccounts {
    store.with(|mut store| store.get().limits.accounts())
}

fn handle<T>(store: &Store<T>, name: Result<String, Error>) -> Reply<Resource<Container>> {
    store.with(|mut store| match name {
        Ok(name) => Ok(Ok(store.get().table.push(Container(name))?)),
        Err(error) => Ok(Err(error)),
    })
}

/// When the container was created, in nanoseconds.
async fn created_at<T>(store: &Store<T>, name: &str) -> Result<u64, Error> {
    let found = call(store, &[], |blobs| async move {
        optional(
            blobs
                .storage
                .container_created_at(valid(name.to_owned())?)
                .await,
        )
    });
    let seconds = found.await?.ok_or(Error::NoSuchContainer)?;
    Ok(seconds.saturating_mul(NANOS_PER_SECOND))
}

async fn exists<T>(store: &Store<T>, name: &str) -> Result<bool, Error> {
    match created_at(store, name).await {
        Err(Error::NoSuchContainer) => Ok(false),
        found => found.map(|_| true),
    }
}

async fn transfer<T>(store: &Store<T>, from: ObjectId, to: ObjectId, keeps: bool) -> Reply<()> {
    let (accounts, from, to) = (accounts(store), &from, &to);
    let containers = [from.container.as_str(), to.container.as_str()];
    let moved = call(store, &containers, |blobs| async move {
        let from = blob_name(from.container.clone(), from.object.clone())?;
        let to = blob_name(to.container.clone(), to.object.clone())?;
        if !keeps {
            return blobs.storage.rename(from, to).await;
        }
        let mut transfer = Transfer::new(&blobs, accounts)?;
        transfer.add(u64::MAX)?;
        blobs.storage.copy(from, to).await
    });
    Ok(moved.await)
}

impl types::Host for Guest {}
impl container::Host for Guest {}
impl blobstore::Host for Guest {}

impl container::HostContainer for Guest {
    fn drop(&mut self, this: Resource<Container>) -> wasmtime::Result<()> {
        Ok(self.table.delete(this).map(drop)?)
    }
}

impl<T> blobstore::HostWithStore<T> for HasGuest {
    async fn create_container(store: &Store<T>, name: String) -> Reply<Resource<Container>> {
        let created = match exists(store, &name).await {
            Ok(false) => {
                let name = name.clone();
                let create = |blobs: Arc<Blobstore>| async move {
                    blobs.storage.create_container(name).await
                };
                call(store, &[], create).await
            }
            Ok(true) => Err(Error::ContainerAlreadyExists),
            Err(error) => Err(error),
        };
        handle(store, created.map(|()| name))
    }

    async fn get_container(store: &Store<T>, name: String) -> Reply<Resource<Container>> {
        let found = created_at(store, &name).await;
        handle(store, found.map(|_| name))
    }

    async fn delete_container(store: &Store<T>, name: String) -> Reply<()> {
        let deleted = call(store, &[], |blobs| async move {
            blobs.storage.delete_container(valid(name)?).await
        });
        Ok(deleted.await)
    }

    async fn container_exists(store: &Store<T>, name: String) -> Reply<bool> {
        Ok(exists(store, &name).await)
    }

    async fn copy_object(store: &Store<T>, from: ObjectId, to: ObjectId) -> Reply<()> {
        transfer(store, from, to, true).await
    }

    async fn move_object(store: &Store<T>, from: ObjectId, to: ObjectId) -> Reply<()> {
        transfer(store, from, to, false).await
    }
}

/// Runs an operation on an object of an open container.
async fn on_object<T, R, F: Future<Output = io::Result<R>>>(
    store: &Store<T>,
    this: &Resource<Container>,
    object: String,
    operation: impl FnOnce(Arc<Blobstore>, BlobName) -> F,
) -> Reply<R> {
    let container = name_of(store, this)?;
    Ok(match blob_name(container.clone(), object) {
        Ok(name) => call(store, &[&container], |blobs| operation(blobs, name)).await,
        Err(error) => Err(Error::Other(error.to_string())),
    })
}

/// Runs an operation on an open container.
async fn on_container<T, R, F: Future<Output = io::Result<R>>>(
    store: &Store<T>,
    this: &Resource<Container>,
    operation: impl FnOnce(Arc<Blobstore>, String) -> F,
) -> Reply<R> {
    let name = name_of(store, this)?;
    Ok(call(store, &[&name], |blobs| operation(blobs, name.clone())).await)
}

impl<T> container::HostContainerWithStore<T> for HasGuest {
    async fn name(store: &Store<T>, this: Resource<Container>) -> Reply<String> {
        name_of(store, &this).map(Ok)
    }

    async fn info(store: &Store<T>, this: Resource<Container>) -> Reply<ContainerMetadata> {
        let name = name_of(store, &this)?;
        let found = created_at(store, &name).await;
        Ok(found.map(|created_at| ContainerMetadata { name, created_at }))
    }

    async fn get_data(
        store: &Store<T>,
        this: Resource<Container>,
        name: String,
        start: u64,
        end: u64,
    ) -> Reply<StreamReader<u8>> {
        let accounts = accounts(store);
        let opened = on_object(store, &this, name, |blobs, name| async move {
            Reader::open(&blobs, accounts, name, start, end).await
        });
        match opened.await? {
            Ok(reader) => store.with(|store| StreamReader::new(store, reader).map(Ok)),
            Err(error) => Ok(Err(error)),
        }
    }

    async fn write_data(
        store: &Store<T>,
        this: Resource<Container>,
        name: String,
        data: StreamReader<u8>,
    ) -> Reply<()> {
        let accounts = accounts(store);
        let mut chunks = store.with(|store| receive(store, data))?;
        let written = on_object(store, &this, name, |blobs, name| async move {
            let mut transfer = Transfer::new(&blobs, accounts)?;
            let mut upload = blobs.storage.upload().await?;
            while let Some(chunk) = chunks.next().await {
                transfer.add(chunk.len() as u64)?;
                upload.write(chunk).await?;
            }
            upload.finish(name, Vec::new()).await
        });
        written.await
    }

    async fn list_objects(
        store: &Store<T>,
        this: Resource<Container>,
    ) -> Reply<StreamReader<String>> {
        let opened = on_container(store, &this, |blobs, name| async move {
            Names::open(&blobs, name).await
        });
        match opened.await? {
            Ok(names) => store.with(|store| StreamReader::new(store, names).map(Ok)),
            Err(error) => Ok(Err(error)),
        }
    }

    async fn delete_object(store: &Store<T>, this: Resource<Container>, name: String) -> Reply<()> {
        Self::delete_objects(store, this, vec![name]).await
    }

    async fn delete_objects(
        store: &Store<T>,
        this: Resource<Container>,
        names: Vec<String>,
    ) -> Reply<()> {
        let bytes = crate::host::arguments::size_of_names(&names);
        let _memory = store.with(|mut store| store.get().limits.reserve(bytes as u64))?;
        let deleted = on_container(store, &this, |blobs, container| async move {
            let names: io::Result<_> = names.into_iter().map(valid).collect();
            blobs.storage.delete(container, names?).await
        });
        deleted.await
    }

    async fn has_object(store: &Store<T>, this: Resource<Container>, name: String) -> Reply<bool> {
        let found = on_object(store, &this, name, |blobs, name| async move {
            Ok(optional(blobs.storage.info(name).await)?.is_some())
        });
        found.await
    }

    async fn object_info(
        store: &Store<T>,
        this: Resource<Container>,
        name: String,
    ) -> Reply<ObjectMetadata> {
        let found = on_object(store, &this, name, |blobs, name| async move {
            let BlobInfo { created_at, size } = blobs.storage.info(name.clone()).await?;
            Ok(ObjectMetadata {
                name: name.object,
                container: name.container,
                created_at: created_at.saturating_mul(NANOS_PER_SECOND),
                size,
            })
        });
        found.await
    }

    async fn clear(store: &Store<T>, this: Resource<Container>) -> Reply<()> {
        let cleared = on_container(store, &this, |blobs, name| async move {
            blobs.storage.clear(name).await
        });
        cleared.await
    }
}
