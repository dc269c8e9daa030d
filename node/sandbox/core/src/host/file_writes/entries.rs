//! Opens, creates and closes files and directories for WASI 0.2, with the modes and locks of [`crate::host::unix`].

use super::{Handle, file_of, reserve_entry};
use crate::LogLevel;
use crate::cpu::file_calls::run_blocking;
use crate::host::unix::{directory_locks, metadata};
use crate::state::Guest;
use euston_platform::descriptors::{self, Class};
use wasmtime_wasi::filesystem::{Descriptor, File};
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, ErrorCode, HostDescriptor, MetadataHashValue, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{FsError, FsResult};
use wasmtime_wasi::{FsPerms, OpenMode};

/// The permission bits of what a guest creates.
#[derive(Clone, Copy)]
pub(crate) struct CreationModes {
    pub(crate) file: u32,
    pub(crate) directory: u32,
}

impl Default for CreationModes {
    fn default() -> Self {
        Self {
            file: 0o644,
            directory: 0o755,
        }
    }
}

/// WASI has no code for this error, so the log has the reason.
fn too_many_files(guest: &Guest, reason: &str) -> FsError {
    guest
        .services
        .output
        .log(LogLevel::Warn, "filesystem", reason);
    ErrorCode::InsufficientMemory.into()
}

pub(crate) async fn open_at(
    guest: &mut Guest,
    dir: Handle,
    lookup: PathFlags,
    path: String,
    open: OpenFlags,
    flags: DescriptorFlags,
) -> FsResult<Handle> {
    let (target, base, modes) = (guest.target(&dir), guest.open(&dir)?, guest.creation_modes);
    if modes.is_some() {
        guest
            .reserve_file()
            .map_err(|reason| too_many_files(guest, &reason))?;
    }
    let creates = open.contains(OpenFlags::CREATE);
    let _reserved = reserve_entry(target.clone().filter(|_| creates), &path).await?;
    let syncs = DescriptorFlags::FILE_INTEGRITY_SYNC
        | DescriptorFlags::DATA_INTEGRITY_SYNC
        | DescriptorFlags::REQUESTED_WRITE_SYNC;
    // wasmtime has the errors for these.
    let is_refused =
        base.is_read_only || open.contains(OpenFlags::DIRECTORY) || flags.intersects(syncs);
    let reads = flags.contains(DescriptorFlags::READ) || !flags.contains(DescriptorFlags::WRITE);
    let mut created = None;
    if let Some(modes) = modes.filter(|_| creates && !is_refused) {
        let (base, path) = (base.clone(), path.clone());
        let follows_link =
            lookup.contains(PathFlags::SYMLINK_FOLLOW) && !open.contains(OpenFlags::EXCLUSIVE);
        created = run_blocking(move || {
            metadata::create_file(&base, &path, modes.file, reads, follows_link)
        })
        .await?;
    }
    let handle = match created {
        Some(file) => {
            let access = if reads {
                OpenMode::all()
            } else {
                OpenMode::WRITE
            };
            let file = File::new(file, FsPerms::ReadWrite, access, false);
            guest.table.push(Descriptor::File(file))?
        }
        None => {
            guest
                .file_view()
                .open_at(dir, lookup, path, open, flags)
                .await?
        }
    };
    if modes.is_some()
        && let Err(error) =
            descriptors::admit(file_of(guest.table.get(&handle)?), Class::Application)
    {
        guest.table.delete(handle)?;
        return Err(too_many_files(guest, &error.to_string()));
    }
    guest.note_opened(target, base.sharing, &handle);
    Ok(handle)
}

pub(super) fn close(guest: &mut Guest, handle: Handle) -> wasmtime::Result<()> {
    let closed = guest.file_view().table.delete(handle)?;
    if let Some(locks) = &guest.locks {
        locks.lock().close(file_of(&closed));
    }
    Ok(())
}

pub(super) async fn create_directory_at(
    guest: &mut Guest,
    dir: Handle,
    path: String,
) -> FsResult<()> {
    let _reserved = reserve_entry(guest.target(&dir), &path).await?;
    let base = guest.open(&dir)?;
    if path.ends_with(directory_locks::SUFFIX) {
        let files = guest
            .table
            .iter_mut()
            .filter_map(|entry| entry.downcast_ref());
        let files: Vec<_> = files.map(file_of).cloned().collect();
        let (locks, base, path) = (guest.locks(), base.clone(), path.clone());
        if run_blocking(move || locks.lock().lock_directory(&base, &path, &files)).await? {
            return Ok(());
        }
    }
    match guest.creation_modes.filter(|_| !base.is_read_only) {
        Some(modes) => {
            Ok(
                run_blocking(move || metadata::create_directory(&base, &path, modes.directory))
                    .await?,
            )
        }
        None => guest.file_view().create_directory_at(dir, path).await,
    }
}

pub(super) async fn remove_directory_at(
    guest: &mut Guest,
    dir: Handle,
    path: String,
) -> FsResult<()> {
    let removed = guest.file_view().remove_directory_at(dir, path).await;
    if let Some(locks) = guest
        .locks
        .clone()
        .filter(|locks| locks.lock().has_directories())
    {
        run_blocking(move || {
            locks.lock().forget_removed_directories();
            Ok(())
        })
        .await?;
    }
    removed
}

/// wasi-libc reports the lower half as the inode, so it must agree with `stat` of `euston:files`.
pub(super) async fn metadata_hash(
    guest: &mut Guest,
    base: Handle,
    entry: Option<(PathFlags, String)>,
) -> FsResult<MetadataHashValue> {
    if guest.creation_modes.is_none() {
        return match entry {
            Some((lookup, path)) => guest.file_view().metadata_hash_at(base, lookup, path).await,
            None => guest.file_view().metadata_hash(base).await,
        };
    }
    let (base, (lookup, path)) = (
        guest.open(&base)?,
        entry.unwrap_or((PathFlags::empty(), String::new())),
    );
    let follows_link = lookup.contains(PathFlags::SYMLINK_FOLLOW);
    let status = run_blocking(move || metadata::stat(&base, &path, follows_link)).await?;
    Ok(MetadataHashValue {
        lower: status.inode,
        upper: status.device,
    })
}
