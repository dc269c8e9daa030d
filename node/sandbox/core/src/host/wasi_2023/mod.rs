//! Where the 2023 release candidates of WASI 0.2 differ from the release.
//!
//! The release's functions are also linked under each candidate's names, and resources have the same types in all. The
//! definitions here replace or add to those.

mod http;

use super::file_writes::{open_at, p2::lower};
use super::wasi::HasTable;
use crate::state::Guest;
use euston_interfaces::WASI_P2_CANDIDATES;
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, LinkerInstance, Resource, Val};
use wasmtime_wasi::clocks::WasiClocksView;
use wasmtime_wasi::p2::bindings::clocks::monotonic_clock::Host as _;
use wasmtime_wasi::p2::bindings::filesystem::types as files;
use wasmtime_wasi::p2::bindings::io::{error, poll, streams};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, DynPollable};

pub(super) const OCTOBER: &str = WASI_P2_CANDIDATES[0];
pub(super) const NOVEMBER: &str = WASI_P2_CANDIDATES[1];

/// Methods of a descriptor that were removed. Spin does not have them either.
const REMOVED_FROM_FILES: &[&str] = &[
    "access-at",
    "change-directory-permissions-at",
    "change-file-permissions-at",
    "lock-exclusive",
    "lock-shared",
    "try-lock-exclusive",
    "try-lock-shared",
    "unlock",
];

pub(super) type Store<'a> = StoreContextMut<'a, Guest>;

wasmtime::component::flags! {
    Modes {
        #[component(name = "readable")]
        const READABLE;
        #[component(name = "writable")]
        const WRITABLE;
        #[component(name = "executable")]
        const EXECUTABLE;
    }
}

/// Call it after the release has been linked.
#[inline]
pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.allow_shadowing(true);
    link_io(linker)?;
    link_files(&mut instance(linker, "filesystem/types", OCTOBER)?)?;
    instance(linker, "clocks/monotonic-clock", OCTOBER)?.func_wrap(
        "subscribe",
        |mut store: Store<'_>, (when, absolute): (u64, bool)| {
            let mut clocks = store.data_mut().clocks();
            Ok((match absolute {
                true => clocks.subscribe_instant(when)?,
                false => clocks.subscribe_duration(when)?,
            },))
        },
    )?;
    http::link(linker)?;
    super::sockets::p2_2023::link(linker)?;
    linker.allow_shadowing(false);
    Ok(())
}

/// The definitions of `wasi:{name}@{version}`.
pub(super) fn instance<'a>(
    linker: &'a mut Linker<Guest>,
    name: &str,
    version: &str,
) -> wasmtime::Result<LinkerInstance<'a, Guest>> {
    linker.instance(&format!("wasi:{name}@{version}"))
}

/// Defines methods of a resource that return this error code.
pub(super) fn failing(
    instance: &mut LinkerInstance<'_, Guest>,
    resource: &str,
    methods: &[&str],
    code: &'static str,
) -> wasmtime::Result<()> {
    for method in methods {
        instance.func_new(
            &format!("[method]{resource}.{method}"),
            move |_, _, _, results| {
                results.fill(Val::Result(Err(Some(Box::new(Val::Enum(code.to_owned()))))));
                Ok(())
            },
        )?;
    }
    Ok(())
}

#[inline]
fn link_io(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    type Pollable = Resource<DynPollable>;
    let mut polling = instance(linker, "io/poll", OCTOBER)?;
    polling.func_wrap_async("poll-list", |mut store, (list,): (Vec<Pollable>,)| {
        Box::new(async move { Ok((poll::Host::poll(&mut store.data_mut().table, list).await?,)) })
    })?;
    polling.func_wrap_async("poll-one", |mut store, (one,): (Pollable,)| {
        Box::new(async move { poll::HostPollable::block(&mut store.data_mut().table, one).await })
    })?;

    let mut streaming = instance(linker, "io/streams", OCTOBER)?;
    error::add_to_linker_instance::<_, HasTable>(&mut streaming, |guest| &mut guest.table)?;
    streaming.func_new("[method]output-stream.forward", |_, _, _, _| {
        wasmtime::bail!("output-stream.forward was removed from WASI; use blocking-splice")
    })?;
    // These take the source for good, where the release borrows it.
    for (name, blocks) in [("splice", false), ("blocking-splice", true)] {
        type Arguments = (Resource<DynOutputStream>, Resource<DynInputStream>, u64);
        let name = format!("[method]output-stream.{name}");
        streaming.func_wrap_async(&name, move |mut store, (to, from, bytes): Arguments| {
            Box::new(async move {
                use streams::HostOutputStream as Output;
                let (table, source) = (
                    &mut store.data_mut().table,
                    Resource::new_borrow(from.rep()),
                );
                let result = match blocks {
                    true => Output::blocking_splice(table, to, source, bytes).await,
                    false => Output::splice(table, to, source, bytes),
                };
                streams::HostInputStream::drop(table, from).await?;
                Ok((match result {
                    Ok(bytes) => Ok(bytes),
                    Err(error) => Err(streams::Host::convert_stream_error(table, error)?),
                },))
            })
        })?;
    }
    Ok(())
}

#[inline]
fn link_files(instance: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    use files::{Descriptor, DescriptorFlags, OpenFlags, PathFlags};
    type Arguments = (
        Resource<Descriptor>,
        PathFlags,
        String,
        OpenFlags,
        DescriptorFlags,
        Modes,
    );
    instance.func_wrap_async(
        "[method]descriptor.open-at",
        |mut store, arguments: Arguments| {
            Box::new(async move {
                // A guest cannot choose the permissions of a new file in any version.
                let (dir, lookup, path, open, flags, _modes) = arguments;
                lower(open_at(store.data_mut(), dir, lookup, path, open, flags).await)
            })
        },
    )?;
    failing(instance, "descriptor", REMOVED_FROM_FILES, "unsupported")
}
