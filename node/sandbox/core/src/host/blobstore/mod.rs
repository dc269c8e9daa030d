//! `wasi:blobstore@0.2.0-draft`, on a [`directory`] or on another [`BlobStorage`]. [`wasmcloud`] adapts wasmCloud's package.

mod directory;
pub(super) mod native_streams;
mod storage;
mod streams;
mod wasmcloud;

pub use storage::{BlobContent, BlobInfo, BlobName, BlobStorage, BlobUpload, Blobstore};

use super::HasGuest;
use crate::host::arguments;
use crate::spec::LogLevel;
use crate::state::Guest;
use directory::{file_name, optional};
use futures::stream::{BoxStream, Fuse, StreamExt, TryStreamExt};
use std::io;
use std::sync::Arc;
use streams::{Reader, Transfer, Writer};
use tokio::io::AsyncReadExt;
use wasi::blobstore::types::{ContainerMetadata, ObjectId, ObjectMetadata};
use wasi::blobstore::{blobstore, container, types};
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::p2::pipe::AsyncReadStream;
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream};

wasmtime::component::bindgen!({
    path: "../wit/blobstore.wit",
    imports: { default: async | trappable },
    with: {
        "wasi:io": wasmtime_wasi::p2::bindings::io,
        "wasi:blobstore/container.container": Container,
        "wasi:blobstore/container.stream-object-names": Names,
        "wasi:blobstore/types.incoming-value": streams::Reader,
        "wasi:blobstore/types.outgoing-value": Outgoing,
    },
});

/// Names that one call reads or skips; the guest calls again for more.
const NAMES_MAX: u64 = 10_000;
/// Objects that one value can be written to.
const TARGETS_MAX: usize = 16;

type Reply<T> = wasmtime::Result<Result<T, String>>;

/// A container's name.
pub struct Container(String);

/// A listing in progress.
pub struct Names {
    rest: Fuse<BoxStream<'static, io::Result<String>>>,
    _permit: storage::OpenPermit,
}

impl Names {
    async fn open(store: &Blobstore, container: String) -> io::Result<Self> {
        Ok(Self {
            _permit: store.permit()?,
            rest: store.storage.list(container).await?.fuse(),
        })
    }
}

/// A value that a guest writes. `write-data` may come before or after the body; `finish` stores it.
pub struct Outgoing {
    writer: Writer,
    body_taken: bool,
    targets: Vec<BlobName>,
}

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    wasmcloud::Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    types::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    container::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    blobstore::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

/// Runs an operation on the guest's store.
async fn call<T, F: Future<Output = io::Result<T>>>(
    guest: &mut Guest,
    operation: impl FnOnce(Arc<Blobstore>) -> F,
) -> Reply<T> {
    Ok(match guest.services.blobstore.clone() {
        Some(store) => operation(store).await.map_err(message),
        None => Err("the container has no volume for wasi:blobstore".to_owned()),
    })
}

/// The same for an operation that opens a resource.
async fn open<T: Send + 'static, F: Future<Output = io::Result<T>>>(
    guest: &mut Guest,
    operation: impl FnOnce(Arc<Blobstore>) -> F,
) -> Reply<Resource<T>> {
    Ok(match call(guest, operation).await? {
        Ok(resource) => Ok(guest.table.push(resource)?),
        Err(error) => Err(error),
    })
}

fn message(error: io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "no such container or object".to_owned(),
        _ => error.to_string(),
    }
}

/// Every storage takes the names that a directory takes, so that an application can move between them.
fn valid(name: String) -> io::Result<String> {
    file_name(&name).map(|_| name)
}

fn blob_name(container: String, object: String) -> io::Result<BlobName> {
    let (container, object) = (valid(container)?, valid(object)?);
    Ok(BlobName { container, object })
}

impl TryFrom<ObjectId> for BlobName {
    type Error = io::Error;

    fn try_from(id: ObjectId) -> io::Result<Self> {
        blob_name(id.container, id.object)
    }
}

impl blobstore::Host for Guest {
    async fn create_container(&mut self, name: String) -> Reply<Resource<Container>> {
        open(self, |store| async move {
            store.storage.create_container(valid(name.clone())?).await?;
            Ok(Container(name))
        })
        .await
    }

    async fn get_container(&mut self, name: String) -> Reply<Resource<Container>> {
        open(self, |store| async move {
            let name = valid(name)?;
            store.storage.container_created_at(name.clone()).await?;
            Ok(Container(name))
        })
        .await
    }

    async fn delete_container(&mut self, name: String) -> Reply<()> {
        call(self, |store| async move {
            store.storage.delete_container(valid(name)?).await
        })
        .await
    }

    async fn container_exists(&mut self, name: String) -> Reply<bool> {
        call(self, |store| async move {
            let found = store.storage.container_created_at(valid(name)?).await;
            Ok(optional(found)?.is_some())
        })
        .await
    }

    async fn copy_object(&mut self, from: ObjectId, to: ObjectId) -> Reply<()> {
        let accounts = self.limits.accounts();
        call(self, |store| async move {
            let mut transfer = Transfer::new(&store, accounts)?;
            transfer.add(u64::MAX)?;
            store.storage.copy(from.try_into()?, to.try_into()?).await
        })
        .await
    }

    async fn move_object(&mut self, from: ObjectId, to: ObjectId) -> Reply<()> {
        call(self, |store| async move {
            store.storage.rename(from.try_into()?, to.try_into()?).await
        })
        .await
    }
}

impl container::Host for Guest {}

impl container::HostContainer for Guest {
    async fn name(&mut self, this: Resource<Container>) -> Reply<String> {
        Ok(Ok(self.table.get(&this)?.0.clone()))
    }

    async fn info(&mut self, this: Resource<Container>) -> Reply<ContainerMetadata> {
        let name = self.table.get(&this)?.0.clone();
        call(self, |store| async move {
            let created_at = store.storage.container_created_at(name.clone()).await?;
            Ok(ContainerMetadata { name, created_at })
        })
        .await
    }

    async fn get_data(
        &mut self,
        this: Resource<Container>,
        name: String,
        start: u64,
        end: u64,
    ) -> Reply<Resource<Reader>> {
        let name = blob_name(self.table.get(&this)?.0.clone(), name);
        let accounts = self.limits.accounts();
        open(self, |store| async move {
            Reader::open(&store, accounts, name?, start, end).await
        })
        .await
    }

    async fn write_data(
        &mut self,
        this: Resource<Container>,
        name: String,
        value: Resource<Outgoing>,
    ) -> Reply<()> {
        let name = blob_name(self.table.get(&this)?.0.clone(), name);
        let value = self.table.get_mut(&value)?;
        if let Err(error) = value.writer.flushed().await {
            return Ok(Err(error));
        }
        if value.targets.len() == TARGETS_MAX {
            return Ok(Err(format!(
                "a value can be written to at most {TARGETS_MAX} objects"
            )));
        }
        Ok(name.map(|name| value.targets.push(name)).map_err(message))
    }

    async fn list_objects(&mut self, this: Resource<Container>) -> Reply<Resource<Names>> {
        let container = self.table.get(&this)?.0.clone();
        open(
            self,
            |store| async move { Names::open(&store, container).await },
        )
        .await
    }

    async fn delete_object(&mut self, this: Resource<Container>, name: String) -> Reply<()> {
        self.delete_objects(this, vec![name]).await
    }

    async fn delete_objects(&mut self, this: Resource<Container>, names: Vec<String>) -> Reply<()> {
        let container = self.table.get(&this)?.0.clone();
        let _memory = arguments::charge(&self.limits, arguments::size_of_names(&names))?;
        let names: io::Result<_> = names.into_iter().map(valid).collect();
        call(self, |store| async move {
            store.storage.delete(container, names?).await
        })
        .await
    }

    async fn has_object(&mut self, this: Resource<Container>, name: String) -> Reply<bool> {
        let name = blob_name(self.table.get(&this)?.0.clone(), name);
        call(self, |store| async move {
            Ok(optional(store.storage.info(name?).await)?.is_some())
        })
        .await
    }

    async fn object_info(
        &mut self,
        this: Resource<Container>,
        name: String,
    ) -> Reply<ObjectMetadata> {
        let name = blob_name(self.table.get(&this)?.0.clone(), name);
        call(self, |store| async move {
            let name = name?;
            let BlobInfo { created_at, size } = store.storage.info(name.clone()).await?;
            Ok(ObjectMetadata {
                name: name.object,
                container: name.container,
                created_at,
                size,
            })
        })
        .await
    }

    async fn clear(&mut self, this: Resource<Container>) -> Reply<()> {
        let container = self.table.get(&this)?.0.clone();
        call(
            self,
            |store| async move { store.storage.clear(container).await },
        )
        .await
    }

    async fn drop(&mut self, this: Resource<Container>) -> wasmtime::Result<()> {
        Ok(self.table.delete(this).map(drop)?)
    }
}

impl container::HostStreamObjectNames for Guest {
    async fn read_stream_object_names(
        &mut self,
        this: Resource<Names>,
        count: u64,
    ) -> Reply<(Vec<String>, bool)> {
        let rest = &mut self.table.get_mut(&this)?.rest;
        let count = count.min(NAMES_MAX) as usize;
        let names: io::Result<Vec<String>> = rest.take(count).try_collect().await;
        Ok(names.map_err(message).map(|names| {
            let ended = names.len() < count;
            (names, ended)
        }))
    }

    async fn skip_stream_object_names(
        &mut self,
        this: Resource<Names>,
        count: u64,
    ) -> Reply<(u64, bool)> {
        let read = self.read_stream_object_names(this, count).await?;
        Ok(read.map(|(names, ended)| (names.len() as u64, ended)))
    }

    async fn drop(&mut self, this: Resource<Names>) -> wasmtime::Result<()> {
        Ok(self.table.delete(this).map(drop)?)
    }
}

impl types::Host for Guest {}

impl types::HostOutgoingValue for Guest {
    async fn new_outgoing_value(&mut self) -> wasmtime::Result<Resource<Outgoing>> {
        let accounts = self.limits.accounts();
        // This function cannot fail, so later calls report the error.
        let upload = call(self, |store| async move {
            let transfer = Transfer::new(&store, accounts)?;
            Ok((store.storage.upload().await?, transfer))
        });
        let writer = Writer::new(upload.await?);
        Ok(self.table.push(Outgoing {
            writer,
            body_taken: false,
            targets: Vec::new(),
        })?)
    }

    async fn outgoing_value_write_body(
        &mut self,
        this: Resource<Outgoing>,
    ) -> wasmtime::Result<Result<Resource<DynOutputStream>, ()>> {
        let value = self.table.get_mut(&this)?;
        if std::mem::replace(&mut value.body_taken, true) {
            return Ok(Err(()));
        }
        let stream: DynOutputStream = Box::new(value.writer.clone());
        Ok(Ok(self.table.push(stream)?))
    }

    async fn finish(&mut self, this: Resource<Outgoing>) -> Reply<()> {
        let mut value = self.table.delete(this)?;
        Ok(match (value.writer.close().await, value.targets.pop()) {
            (Err(error), _) => Err(error),
            (Ok(_), None) => Err("the value was not passed to write-data".to_owned()),
            (Ok((upload, _transfer)), Some(last)) => {
                upload.finish(last, value.targets).await.map_err(message)
            }
        })
    }

    async fn drop(&mut self, this: Resource<Outgoing>) -> wasmtime::Result<()> {
        for BlobName { container, object } in self.table.delete(this)?.targets {
            let message = format!(
                "{object:?} in {container:?} was not stored: its value was dropped without finish"
            );
            self.services
                .output
                .log(LogLevel::Warn, "wasi:blobstore", &message);
        }
        Ok(())
    }
}

impl types::HostIncomingValue for Guest {
    async fn incoming_value_consume_sync(&mut self, this: Resource<Reader>) -> Reply<Vec<u8>> {
        let mut reader = self.table.delete(this)?;
        let size = reader.content.size;
        let _memory = match self.limits.accounts().reserve(size) {
            Ok(memory) => memory,
            Err(error) => return Ok(Err(format!("{error}; read the value as a stream"))),
        };
        let mut bytes = Vec::with_capacity(size as usize);
        let read = reader.read_to_end(&mut bytes).await;
        Ok(read.map(|_| bytes).map_err(|error| error.to_string()))
    }

    async fn incoming_value_consume_async(
        &mut self,
        this: Resource<Reader>,
    ) -> Reply<Resource<DynInputStream>> {
        let stream: DynInputStream = Box::new(AsyncReadStream::new(self.table.delete(this)?));
        Ok(Ok(self.table.push(stream)?))
    }

    async fn size(&mut self, this: Resource<Reader>) -> wasmtime::Result<u64> {
        Ok(self.table.get(&this)?.content.size)
    }

    async fn drop(&mut self, this: Resource<Reader>) -> wasmtime::Result<()> {
        Ok(self.table.delete(this).map(drop)?)
    }
}
