//! A file's input stream that continues after the file's end.
//!
//! wasmtime's stream stays closed. wasi-libc keeps one stream until the next seek, so a program would miss all later writes.

use crate::state::Guest;
use async_trait::async_trait;
use bytes::Bytes;
use wasmtime::component::{Resource, ResourceTable};
use wasmtime_wasi::filesystem::{Descriptor, WasiFilesystemCtxView};
use wasmtime_wasi::p2::bindings::filesystem::types::HostDescriptor;
use wasmtime_wasi::p2::{
    DynInputStream, FsResult, InputStream, Pollable, StreamError, StreamResult,
};

struct FileStream {
    file: Descriptor,
    offset: u64,
    inner: DynInputStream,
}

pub(super) fn stream(
    guest: &mut Guest,
    file: &Resource<Descriptor>,
    offset: u64,
) -> FsResult<Resource<DynInputStream>> {
    let table = guest.file_view().table;
    let file = table.get(file)?.clone();
    let inner = open(&file, offset)?;
    Ok(table.push::<DynInputStream>(Box::new(FileStream {
        file,
        offset,
        inner,
    }))?)
}

/// wasmtime's stream has no public constructor.
fn open(file: &Descriptor, offset: u64) -> FsResult<DynInputStream> {
    let (ctx, table) = (&mut Default::default(), &mut ResourceTable::new());
    let file = table.push(file.clone())?;
    let stream = WasiFilesystemCtxView { ctx, table }.read_via_stream(file, offset)?;
    Ok(table.delete(stream)?)
}

impl FileStream {
    /// After an error, wasmtime's stream would report the end of the file.
    fn advance(&mut self, read: StreamResult<Bytes>) -> StreamResult<Bytes> {
        match &read {
            Ok(bytes) => self.offset += bytes.len() as u64,
            Err(_) => {
                self.inner = open(&self.file, self.offset)
                    .map_err(|_| StreamError::trap("cannot reopen a file's stream"))?
            }
        }
        read
    }
}

#[async_trait]
impl Pollable for FileStream {
    async fn ready(&mut self) {
        self.inner.ready().await;
    }
}

#[async_trait]
impl InputStream for FileStream {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        let read = self.inner.read(size);
        self.advance(read)
    }

    async fn blocking_read(&mut self, size: usize) -> StreamResult<Bytes> {
        let read = self.inner.blocking_read(size).await;
        self.advance(read)
    }

    async fn cancel(&mut self) {
        self.inner.cancel().await;
    }
}
