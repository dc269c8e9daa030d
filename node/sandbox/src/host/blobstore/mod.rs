//! `wasi:blobstore@0.2.0-draft` on a volume.

mod storage;
mod streams;

pub use storage::Blobstore;

use super::HasGuest;
use crate::spec::LogLevel;
use crate::state::Guest;
use parking_lot::Mutex;
use std::io::{self, Seek, SeekFrom};
use std::path::PathBuf;
use std::sync::Arc;
use storage::{Upload, created_at, file_name, object_path, optional};
use streams::{Reader, Writer};
use tokio::io::AsyncReadExt;
use tokio::sync::OwnedSemaphorePermit;
use wasi::blobstore::types::{ContainerMetadata, ObjectId, ObjectMetadata};
use wasi::blobstore::{blobstore, container, types};
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::p2::pipe::AsyncReadStream;
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream};

wasmtime::component::bindgen!({
    path: "wit/blobstore.wit",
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
    rest: Arc<Mutex<dyn Iterator<Item = io::Result<String>> + Send>>,
    _permit: OwnedSemaphorePermit,
}

/// A value that a guest writes. `write-data` may come before or after the body; `finish` stores it.
pub struct Outgoing {
    upload: Result<Upload, String>,
    writer: Writer,
    body_taken: bool,
    targets: Vec<PathBuf>,
}

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    types::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    container::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    blobstore::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

/// Runs a storage operation on a thread that may block.
async fn on_disk<T: Send + 'static>(
    guest: &mut Guest,
    operation: impl FnOnce(&Arc<Blobstore>) -> io::Result<T> + Send + 'static,
) -> Reply<T> {
    let Some(store) = guest.services.blobstore.clone() else {
        return Ok(Err(
            "the container has no volume for wasi:blobstore".to_owned()
        ));
    };
    // Boxed, so that tokio's task code is generated for each result type and not for each operation.
    let task: Box<dyn FnOnce() -> io::Result<T> + Send> = Box::new(move || operation(&store));
    let result = tokio::task::spawn_blocking(task).await?;
    Ok(result.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => "no such container or object".to_owned(),
        _ => error.to_string(),
    }))
}

/// The same for an operation that opens a resource.
async fn open<T: Send + 'static>(
    guest: &mut Guest,
    operation: impl FnOnce(&Arc<Blobstore>) -> io::Result<T> + Send + 'static,
) -> Reply<Resource<T>> {
    Ok(match on_disk(guest, operation).await? {
        Ok(resource) => Ok(guest.table.push(resource)?),
        Err(error) => Err(error),
    })
}

fn path(id: &ObjectId) -> io::Result<PathBuf> {
    object_path(&id.container, &id.object)
}

impl blobstore::Host for Guest {
    async fn create_container(&mut self, name: String) -> Reply<Resource<Container>> {
        open(self, |store| {
            store.create_container(&name).map(|()| Container(name))
        })
        .await
    }

    async fn get_container(&mut self, name: String) -> Reply<Resource<Container>> {
        open(self, |store| {
            store.metadata(&file_name(&name)?).map(|_| Container(name))
        })
        .await
    }

    async fn delete_container(&mut self, name: String) -> Reply<()> {
        on_disk(self, move |store| store.delete_container(&name)).await
    }

    async fn container_exists(&mut self, name: String) -> Reply<bool> {
        on_disk(self, move |store| {
            Ok(optional(store.metadata(&file_name(&name)?))?.is_some())
        })
        .await
    }

    async fn copy_object(&mut self, from: ObjectId, to: ObjectId) -> Reply<()> {
        on_disk(self, move |store| store.copy(&path(&from)?, &path(&to)?)).await
    }

    async fn move_object(&mut self, from: ObjectId, to: ObjectId) -> Reply<()> {
        on_disk(self, move |store| store.rename(&path(&from)?, &path(&to)?)).await
    }
}

impl container::Host for Guest {}

impl container::HostContainer for Guest {
    async fn name(&mut self, this: Resource<Container>) -> Reply<String> {
        Ok(Ok(self.table.get(&this)?.0.clone()))
    }

    async fn info(&mut self, this: Resource<Container>) -> Reply<ContainerMetadata> {
        let name = self.table.get(&this)?.0.clone();
        on_disk(self, |store| {
            let created_at = created_at(&store.metadata(&file_name(&name)?)?);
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
        if start > end {
            return Ok(Err(format!(
                "the range starts at {start}, after its end {end}"
            )));
        }
        let path = object_path(&self.table.get(&this)?.0, &name);
        open(self, move |store| {
            let (_permit, mut file) = (store.permit()?, store.open(&path?)?);
            // The end is inclusive.
            let end = end.saturating_add(1).min(file.metadata()?.len());
            let start = file.seek(SeekFrom::Start(start.min(end)))?;
            let range = tokio::fs::File::from_std(file).take(end - start);
            Ok(Reader { range, _permit })
        })
        .await
    }

    async fn write_data(
        &mut self,
        this: Resource<Container>,
        name: String,
        value: Resource<Outgoing>,
    ) -> Reply<()> {
        let path = object_path(&self.table.get(&this)?.0, &name);
        let value = self.table.get_mut(&value)?;
        if let Err(error) = &value.upload {
            return Ok(Err(error.clone()));
        }
        if value.targets.len() == TARGETS_MAX {
            return Ok(Err(format!(
                "a value can be written to at most {TARGETS_MAX} objects"
            )));
        }
        Ok(path
            .map(|path| value.targets.push(path))
            .map_err(|error| error.to_string()))
    }

    async fn list_objects(&mut self, this: Resource<Container>) -> Reply<Resource<Names>> {
        let container = self.table.get(&this)?.0.clone();
        open(self, move |store| {
            Ok(Names {
                _permit: store.permit()?,
                rest: Arc::new(Mutex::new(store.list(&container)?.fuse())),
            })
        })
        .await
    }

    async fn delete_object(&mut self, this: Resource<Container>, name: String) -> Reply<()> {
        self.delete_objects(this, vec![name]).await
    }

    async fn delete_objects(&mut self, this: Resource<Container>, names: Vec<String>) -> Reply<()> {
        let container = self.table.get(&this)?.0.clone();
        on_disk(self, move |store| {
            names
                .iter()
                .try_for_each(|name| file_name(name).map(drop))?;
            store.delete(&container, names.into_iter().map(Ok))
        })
        .await
    }

    async fn has_object(&mut self, this: Resource<Container>, name: String) -> Reply<bool> {
        let path = object_path(&self.table.get(&this)?.0, &name);
        on_disk(
            self,
            |store| Ok(optional(store.metadata(&path?))?.is_some()),
        )
        .await
    }

    async fn object_info(
        &mut self,
        this: Resource<Container>,
        name: String,
    ) -> Reply<ObjectMetadata> {
        let container = self.table.get(&this)?.0.clone();
        on_disk(self, |store| {
            let metadata = store.metadata(&object_path(&container, &name)?)?;
            Ok(ObjectMetadata {
                name,
                container,
                created_at: created_at(&metadata),
                size: metadata.len(),
            })
        })
        .await
    }

    async fn clear(&mut self, this: Resource<Container>) -> Reply<()> {
        let container = self.table.get(&this)?.0.clone();
        on_disk(self, move |store| {
            store.delete(&container, store.list(&container)?)
        })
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
        let rest = Arc::clone(&self.table.get(&this)?.rest);
        let count = count.min(NAMES_MAX) as usize;
        on_disk(self, move |_| {
            let names: Vec<_> = (&mut *rest.lock()).take(count).collect::<io::Result<_>>()?;
            let ended = names.len() < count;
            Ok((names, ended))
        })
        .await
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
        // This function cannot fail, so later calls report the error.
        let (upload, file) =
            match on_disk(self, |store| Ok((store.permit()?, store.upload()?))).await? {
                Ok((permit, (upload, file))) => (Ok(upload), Ok((file.into(), permit))),
                Err(error) => (Err(error.clone()), Err(error)),
            };
        Ok(self.table.push(Outgoing {
            upload,
            writer: Writer::new(file),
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
        let Outgoing {
            upload,
            writer,
            targets,
            ..
        } = self.table.delete(this)?;
        let upload = writer.close().await.and(upload);
        on_disk(self, move |store| {
            let upload = upload.map_err(io::Error::other)?;
            let Some((last, others)) = targets.split_last() else {
                return Err(io::Error::other("the value was not passed to write-data"));
            };
            others
                .iter()
                .try_for_each(|to| store.copy(&upload.path, to))?;
            upload.commit(last)
        })
        .await
    }

    async fn drop(&mut self, this: Resource<Outgoing>) -> wasmtime::Result<()> {
        for target in self.table.delete(this)?.targets {
            let message =
                format!("{target:?} was not stored: its value was dropped without finish");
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
        let size = reader.range.limit();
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
        Ok(self.table.get(&this)?.range.limit())
    }

    async fn drop(&mut self, this: Resource<Reader>) -> wasmtime::Result<()> {
        Ok(self.table.delete(this).map(drop)?)
    }
}
