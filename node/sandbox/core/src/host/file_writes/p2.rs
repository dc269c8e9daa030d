//! WASI 0.2.

use super::{Handle, Target, check_move, check_size, entries, reserve_entry};
use crate::host::{arguments, file_reads};
use crate::limits::MemoryAccounts;
use crate::state::Guest;
use crate::{LogLevel, Output};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::io;
use std::sync::Arc;
use wasmtime::component::{LinkerInstance, Resource, ResourceType};
use wasmtime_wasi::filesystem::Descriptor;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, ErrorCode, HostDescriptor, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{
    DynOutputStream, FsError, FsResult, OutputStream, Pollable, StreamError, StreamResult,
};

/// Bytes of one write to a stream.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// Separates error codes from traps.
pub(crate) fn lower<T>(result: FsResult<T>) -> wasmtime::Result<(Result<T, ErrorCode>,)> {
    Ok((match result {
        Ok(value) => Ok(value),
        Err(error) => Err(error.downcast()?),
    },))
}

pub(crate) fn link(types: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    macro_rules! define {
        ($name:literal, |$guest:ident, $($argument:ident: $type:ty),+| $body:expr) => {
            types.func_wrap_async(concat!("[method]descriptor.", $name), |mut store, ($($argument,)+): ($($type,)+)| {
                Box::new(async move {
                    let $guest = store.data_mut();
                    let _memory = arguments::charge(&$guest.limits, 0 $(+ arguments::length(&$argument))+)?;
                    lower($body.await)
                })
            })?;
        };
    }
    define!("open-at", |guest,
                        dir: Handle,
                        lookup: PathFlags,
                        path: String,
                        open: OpenFlags,
                        flags: DescriptorFlags| {
        entries::open_at(guest, dir, lookup, path, open, flags)
    });
    define!("create-directory-at", |guest, dir: Handle, path: String| {
        entries::create_directory_at(guest, dir, path)
    });
    define!("remove-directory-at", |guest, dir: Handle, path: String| {
        entries::remove_directory_at(guest, dir, path)
    });
    define!("metadata-hash", |guest, file: Handle| {
        entries::metadata_hash(guest, file, None)
    });
    define!(
        "metadata-hash-at",
        |guest, dir: Handle, lookup: PathFlags, path: String| {
            entries::metadata_hash(guest, dir, Some((lookup, path)))
        }
    );
    define!("symlink-at", |guest,
                           dir: Handle,
                           content: String,
                           path: String| async {
        let _reserved = reserve_entry(guest.target(&dir), &path).await?;
        guest.file_view().symlink_at(dir, content, path).await
    });
    define!("link-at", |guest,
                        from: Handle,
                        lookup: PathFlags,
                        old: String,
                        to: Handle,
                        new: String| async {
        check_move(
            guest.target(&from).as_ref(),
            guest.target(&to).as_ref(),
            ErrorCode::CrossDevice,
        )?;
        let _reserved = reserve_entry(guest.target(&to), &new).await?;
        guest.file_view().link_at(from, lookup, old, to, new).await
    });
    define!("rename-at", |guest,
                          from: Handle,
                          old: String,
                          to: Handle,
                          new: String| async {
        check_move(
            guest.target(&from).as_ref(),
            guest.target(&to).as_ref(),
            ErrorCode::CrossDevice,
        )?;
        guest.file_view().rename_at(from, old, to, new).await
    });
    define!("set-size", |guest, file: Handle, size: u64| async {
        check_size(guest.file_target(&file), size).await?;
        guest.file_view().set_size(file, size).await
    });
    define!("write", |guest,
                      file: Handle,
                      bytes: Vec<u8>,
                      offset: u64| async {
        let Some(target) = guest.file_target(&file) else {
            return guest.file_view().write(file, bytes, offset).await;
        };
        let length = bytes.len() as u64;
        target.write(Some(offset), bytes.into()).await?;
        Ok(length)
    });
    types.resource(
        "descriptor",
        ResourceType::host::<Descriptor>(),
        |mut store, handle| entries::close(store.data_mut(), Handle::new_own(handle)),
    )?;
    types.func_wrap(
        "[method]descriptor.read-via-stream",
        |mut store, (file, offset): (Handle, u64)| {
            lower(file_reads::stream(store.data_mut(), &file, offset))
        },
    )?;
    types.func_wrap(
        "[method]descriptor.write-via-stream",
        |mut store, (file, offset): (Handle, u64)| {
            lower(stream(store.data_mut(), file, Some(offset)))
        },
    )?;
    types.func_wrap(
        "[method]descriptor.append-via-stream",
        |mut store, (file,): (Handle,)| lower(stream(store.data_mut(), file, None)),
    )
}

fn stream(
    guest: &mut Guest,
    file: Handle,
    offset: Option<u64>,
) -> FsResult<Resource<DynOutputStream>> {
    match (guest.file_target(&file), offset) {
        (Some(target), _) => {
            let state = State::Ready;
            let stream: DynOutputStream = Box::new(FileStream {
                output: guest.services.output.clone(),
                memory: guest.limits.accounts(),
                target,
                offset,
                state,
            });
            guest.table.push(stream).map_err(FsError::trap)
        }
        (None, Some(offset)) => guest.file_view().write_via_stream(file, offset),
        (None, None) => guest.file_view().append_via_stream(file),
    }
}

struct FileStream {
    target: Target,
    /// Of the next write; `None` appends.
    offset: Option<u64>,
    state: State,
    output: Arc<dyn Output>,
    memory: MemoryAccounts,
}

enum State {
    Ready,
    Writing(BoxFuture<'static, io::Result<()>>),
    /// With the error, until it has been reported.
    Failed(Option<io::Error>),
}

impl FileStream {
    fn end_write(&mut self, result: io::Result<()>) {
        // wasi-libc does not ask for the error's code, and reports `EIO`.
        if result
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::StorageFull)
        {
            self.output.log(
                LogLevel::Warn,
                "filesystem",
                "a write failed: No space left on device",
            );
        }
        self.state = result.map_or_else(|error| State::Failed(Some(error)), |()| State::Ready);
    }
}

#[async_trait]
impl Pollable for FileStream {
    async fn ready(&mut self) {
        if let State::Writing(write) = &mut self.state {
            let result = write.await;
            self.end_write(result);
        }
    }
}

#[async_trait]
impl OutputStream for FileStream {
    fn check_write(&mut self) -> StreamResult<usize> {
        match &mut self.state {
            State::Ready => Ok(WRITE_BYTES_MAX),
            State::Writing(_) => Ok(0),
            State::Failed(error) => Err(match error.take() {
                Some(error) => StreamError::LastOperationFailed(error.into()),
                None => StreamError::Closed,
            }),
        }
    }

    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if self.check_write()? == 0 {
            return Err(StreamError::trap("check-write did not permit this write"));
        }
        let next = self.offset.map(|at| at.saturating_add(bytes.len() as u64));
        let offset = std::mem::replace(&mut self.offset, next);
        // As in wasmtime, a guest may write more than it was permitted.
        let memory =
            (bytes.len() > WRITE_BYTES_MAX).then(|| self.memory.reserve(bytes.len() as u64));
        let memory = memory
            .transpose()
            .map_err(|error| StreamError::Trap(error.into()))?;
        let write = self.target.write(offset, bytes);
        self.state = State::Writing(match memory {
            None => write,
            Some(memory) => Box::pin(async move {
                let _memory = memory;
                write.await
            }),
        });
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.check_write().map(drop)
    }

    async fn cancel(&mut self) {
        self.ready().await;
    }
}
