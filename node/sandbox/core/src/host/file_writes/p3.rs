//! WASI 0.3.

use super::{Handle, Target, check_move, check_size, reserve_entry};
use crate::host::arguments;
use crate::state::Guest;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::sync::oneshot;
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Access, Accessor, FutureReader, LinkerInstance, Source, StreamConsumer, StreamReader,
    StreamResult,
};
use wasmtime_wasi::filesystem::WasiFilesystem;
use wasmtime_wasi::p3::bindings::filesystem::types::{
    DescriptorFlags, ErrorCode, HostDescriptorWithStore, NewTimestamp, OpenFlags, PathFlags,
};
use wasmtime_wasi::p3::filesystem::FilesystemResult;

/// Bytes that are taken from a stream at a time.
const WRITE_BYTES_MAX: usize = 64 << 10;

type Store = Accessor<Guest, WasiFilesystem>;

fn target(store: &Store, handle: &Handle) -> Option<Target> {
    store.with(|mut store| store.data_mut().target(handle))
}

/// Separates error codes from traps.
fn lower<T>(result: FilesystemResult<T>) -> wasmtime::Result<(Result<T, ErrorCode>,)> {
    Ok((match result {
        Ok(value) => Ok(value),
        Err(error) => Err(error.downcast()?),
    },))
}

pub(crate) fn link(types: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    macro_rules! define {
        ($name:literal, |$store:ident, $($argument:ident: $type:ty),+| $body:expr) => {
            types.func_wrap_concurrent(concat!("[method]descriptor.", $name), |store, ($($argument,)+): ($($type,)+)| {
                Box::pin(async move {
                    let bytes = 0 $(+ arguments::length(&$argument))+;
                    let _memory = store.with(|mut store| arguments::charge(&store.data_mut().limits, bytes))?;
                    let $store = &store.with_getter::<WasiFilesystem>(Guest::file_view);
                    lower($body.await)
                })
            })?;
        };
    }
    // These use no space, but a guest can have thousands of paths in flight.
    macro_rules! forward {
        ($($name:literal => $function:ident($($argument:ident: $type:ty),+);)+) => {
            $(define!($name, |store, $($argument: $type),+| WasiFilesystem::$function(store, $($argument),+));)+
        };
    }
    forward! {
        "stat-at" => stat_at(dir: Handle, lookup: PathFlags, path: String);
        "metadata-hash-at" => metadata_hash_at(dir: Handle, lookup: PathFlags, path: String);
        "set-times-at" => set_times_at(dir: Handle, lookup: PathFlags, path: String, accessed: NewTimestamp, modified: NewTimestamp);
        "readlink-at" => readlink_at(dir: Handle, path: String);
        "remove-directory-at" => remove_directory_at(dir: Handle, path: String);
        "unlink-file-at" => unlink_file_at(dir: Handle, path: String);
    }
    define!("open-at", |store,
                        dir: Handle,
                        lookup: PathFlags,
                        path: String,
                        open: OpenFlags,
                        flags: DescriptorFlags| async {
        let target = target(store, &dir);
        let base = store.with(|mut store| store.data_mut().open(&dir))?;
        let created_in = target.clone().filter(|_| open.contains(OpenFlags::CREATE));
        let _reserved = reserve_entry(created_in, &path).await?;
        let handle = WasiFilesystem::open_at(store, dir, lookup, path, open, flags).await?;
        store.with(|mut store| store.data_mut().note_opened(target, base.sharing, &handle));
        Ok(handle)
    });
    define!(
        "create-directory-at",
        |store, dir: Handle, path: String| async {
            let _reserved = reserve_entry(target(store, &dir), &path).await?;
            store.with(|mut store| store.data_mut().unguarded.note(&path));
            WasiFilesystem::create_directory_at(store, dir, path).await
        }
    );
    define!("symlink-at", |store,
                           dir: Handle,
                           content: String,
                           path: String| async {
        let _reserved = reserve_entry(target(store, &dir), &path).await?;
        WasiFilesystem::symlink_at(store, dir, content, path).await
    });
    define!("link-at", |store,
                        from: Handle,
                        lookup: PathFlags,
                        old: String,
                        to: Handle,
                        new: String| async {
        check_move(
            target(store, &from).as_ref(),
            target(store, &to).as_ref(),
            ErrorCode::CrossDevice,
        )?;
        let _reserved = reserve_entry(target(store, &to), &new).await?;
        WasiFilesystem::link_at(store, from, lookup, old, to, new).await
    });
    define!("rename-at", |store,
                          from: Handle,
                          old: String,
                          to: Handle,
                          new: String| async {
        check_move(
            target(store, &from).as_ref(),
            target(store, &to).as_ref(),
            ErrorCode::CrossDevice,
        )?;
        WasiFilesystem::rename_at(store, from, old, to, new).await
    });
    define!("set-size", |store, file: Handle, size: u64| async {
        check_size(target(store, &file), size).await?;
        WasiFilesystem::set_size(store, file, size).await
    });
    types.func_wrap(
        "[method]descriptor.write-via-stream",
        |store, (file, data, offset): (Handle, StreamReader<u8>, u64)| {
            Ok((write(store, file, data, Some(offset))?,))
        },
    )?;
    types.func_wrap(
        "[method]descriptor.append-via-stream",
        |store, (file, data): (Handle, StreamReader<u8>)| Ok((write(store, file, data, None)?,)),
    )
}

fn write(
    mut store: StoreContextMut<'_, Guest>,
    file: Handle,
    data: StreamReader<u8>,
    offset: Option<u64>,
) -> wasmtime::Result<FutureReader<Result<(), ErrorCode>>> {
    let Some(target) = store.data().file_target(&file) else {
        let store = Access::<Guest, WasiFilesystem>::new(store, Guest::file_view);
        return match offset {
            Some(offset) => WasiFilesystem::write_via_stream(store, file, data, offset),
            None => WasiFilesystem::append_via_stream(store, file, data),
        };
    };
    let (failure, ended) = oneshot::channel();
    let sink = FileSink {
        target,
        offset,
        writing: None,
        failure: Some(failure),
    };
    data.pipe(&mut store, sink)?;
    let result = async { Ok::<_, wasmtime::Error>(ended.await.map_or(Ok(()), Err)) };
    FutureReader::new(&mut store, result)
}

struct FileSink {
    target: Target,
    /// Of the next write; `None` appends.
    offset: Option<u64>,
    /// A write and its length. It completes even if the guest cancels it.
    writing: Option<(BoxFuture<'static, io::Result<()>>, usize)>,
    /// Dropping it reports success.
    failure: Option<oneshot::Sender<ErrorCode>>,
}

impl StreamConsumer<Guest> for FileSink {
    type Item = u8;

    fn poll_consume(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        store: StoreContextMut<Guest>,
        source: Source<'_, u8>,
        _finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let (sink, mut source) = (self.get_mut(), source.as_direct(store));
        let (write, length) = sink.writing.get_or_insert_with(|| {
            let bytes = source
                .remaining()
                .chunks(WRITE_BYTES_MAX)
                .next()
                .unwrap_or_default();
            (
                sink.target
                    .write(sink.offset, Bytes::copy_from_slice(bytes)),
                bytes.len(),
            )
        });
        let (result, length) = (ready!(write.as_mut().poll(cx)), *length);
        sink.writing = None;
        if let Err(error) = result {
            // The guest may have dropped the future.
            let _ = sink.failure.take().map(|sender| sender.send(error.into()));
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        source.mark_read(length);
        sink.offset = sink.offset.map(|at| at.saturating_add(length as u64));
        Poll::Ready(Ok(StreamResult::Completed))
    }
}
