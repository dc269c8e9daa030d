//! The status and the permission bits of files, and the capacity of their file systems.

use super::Open;
use crate::host::space::Room;
use cap_std::fs::{DirBuilder, DirBuilderExt, Metadata, MetadataExt, OpenOptions, OpenOptionsExt};
use euston_platform::modes;
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::sync::Arc;
use wasmtime::component::{ComponentType, Lower};

#[derive(Debug, ComponentType, Lower)]
#[component(record)]
pub(in crate::host) struct Status {
    pub(in crate::host) device: u64,
    pub(in crate::host) inode: u64,
    links: u64,
    size: u64,
    blocks: u64,
    accessed: i64,
    modified: i64,
    changed: i64,
    pub(super) mode: u32,
}

impl Status {
    fn new(found: &Metadata, mode: u32) -> Self {
        let time =
            |seconds: i64, nanos| seconds.saturating_mul(1_000_000_000).saturating_add(nanos);
        Self {
            device: found.dev(),
            inode: found.ino(),
            links: found.nlink(),
            size: found.len(),
            blocks: found.blocks(),
            accessed: time(found.atime(), found.atime_nsec()),
            modified: time(found.mtime(), found.mtime_nsec()),
            changed: time(found.ctime(), found.ctime_nsec()),
            mode,
        }
    }
}

#[derive(ComponentType, Lower)]
#[component(record)]
pub(in crate::host) struct Capacity {
    bytes: u64,
    #[component(name = "free-bytes")]
    free_bytes: u64,
    files: u64,
    #[component(name = "free-files")]
    free_files: u64,
}

fn resolve(base: &Open, path: &str) -> io::Result<Arc<File>> {
    if path.is_empty() {
        return Ok(base.file.clone());
    }
    let mut options = OpenOptions::new();
    options.read(true).custom_flags(modes::OPEN_FLAGS);
    Ok(Arc::new(
        base.directory()?.open_with(path, &options)?.into_std(),
    ))
}

pub(in crate::host) fn stat(base: &Open, path: &str, follows_link: bool) -> io::Result<Status> {
    if !follows_link && !path.is_empty() {
        let found = base.directory()?.symlink_metadata(path)?;
        if found.is_symlink() {
            return Ok(Status::new(&found, found.mode()));
        }
    }
    let file = resolve(base, path)?;
    let found = Metadata::from_file(&file)?;
    Ok(Status::new(&found, modes::visible(&file, found.mode())))
}

pub(in crate::host) fn set_mode(base: &Open, path: &str, mode: u32) -> io::Result<()> {
    let file = resolve(base, path)?;
    match base.is_read_only {
        true => Err(Errno::ROFS.into()),
        false => modes::set(&file, mode),
    }
}

/// Creates a file that is at no time more accessible than `mode` allows. `None` if it exists, or cannot be created.
pub(in crate::host) fn create_file(
    base: &Open,
    path: &str,
    mode: u32,
    reads: bool,
    follows_link: bool,
) -> io::Result<Option<File>> {
    let mut options = OpenOptions::new();
    options
        .create_new(true)
        .write(true)
        .read(reads)
        .mode(modes::safe(0o666, mode, false));
    let dir = base.directory()?;
    let mut created = dir.open_with(path, &options);
    // An exclusive creation fails for a link whose target is missing.
    if created.is_err() && follows_link && dir.try_exists(path).is_ok_and(|exists| !exists) {
        created = dir.open_with(path, options.create_new(false).create(true));
    }
    let Ok(file) = created else {
        return Ok(None);
    };
    let file = file.into_std();
    set_initial_mode(&file, mode).map(|()| Some(file))
}

pub(in crate::host) fn create_directory(base: &Open, path: &str, mode: u32) -> io::Result<()> {
    let real = modes::safe(0o777, mode, true);
    base.directory()?
        .create_dir_with(path, DirBuilder::new().mode(real))?;
    // Another guest may have removed it already.
    resolve(base, path).map_or(Ok(()), |created| {
        let inherited = Metadata::from_file(&created)?.mode() & 0o2000;
        set_initial_mode(&created, mode & 0o1777 | inherited)
    })
}

/// As on Linux, creating succeeds on a file system that has no modes.
fn set_initial_mode(file: &File, mode: u32) -> io::Result<()> {
    modes::set(file, mode).or_else(|error| match error.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

pub(in crate::host) fn file_system_type(base: &Open) -> io::Result<u64> {
    let kind = i128::from(rustix::fs::fstatfs(&base.file)?.f_type);
    let kind = u64::try_from(kind)
        .ok()
        .filter(|_| cfg!(target_os = "linux"));
    Ok(kind.unwrap_or(0))
}

pub(in crate::host) fn capacity(base: &Open, room: Room) -> io::Result<Capacity> {
    let disk = rustix::fs::fstatvfs(&base.file)?;
    Ok(Capacity {
        bytes: room
            .limit
            .bytes
            .min(disk.f_blocks.saturating_mul(disk.f_frsize)),
        free_bytes: room
            .free
            .bytes
            .min(disk.f_bavail.saturating_mul(disk.f_frsize)),
        files: room.limit.files.min(disk.f_files),
        free_files: room.free.files.min(disk.f_favail),
    })
}
