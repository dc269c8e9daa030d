//! The locks of a SQLite that was built for plain WASI, as in handlers and in the images of version 0.4.0.
//!
//! It locks a database by creating the directory `DATABASE.lock`, which outlives a killed guest and excludes no other SQLite. The node
//! guards such a directory with an exclusive lock on the bytes that SQLite locks on Unix. A guarded directory without that lock is stale.

use super::{Open, Sharing, identify};
use cap_std::fs::{Dir, DirBuilder, DirBuilderExt, MetadataExt};
use euston_platform::files::file_path;
use euston_platform::locks::{self, Kind};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

pub(in crate::host) const SUFFIX: &str = ".lock";
/// <https://sqlite.org/fileformat.html#the_lock_byte_page>
pub(super) const LOCK_BYTES: Range<u64> = 1 << 30..(1 << 30) + 512;
const MAGIC: &[u8] = b"SQLite format 3\0";
/// The sticky bit marks a guarded directory. `mkdir` sets it atomically, and no guest can.
const GUARDED: u32 = 0o1000;
/// Earlier versions of SQLite do not roll a journal back while they lock in this way.
const RECOVERS_SINCE: u32 = 3_047_000;

static UNGUARDED: AtomicUsize = AtomicUsize::new(0);

/// Counts a sandbox that may hold a directory without a guard, as one of WASI 0.1 or 0.3 does.
#[derive(Default)]
pub(crate) struct Unguarded(bool);

impl Unguarded {
    /// Call it before the sandbox creates a directory.
    pub(crate) fn note(&mut self, path: &str) {
        if path.ends_with(SUFFIX) && !std::mem::replace(&mut self.0, true) {
            UNGUARDED.fetch_add(1, Ordering::SeqCst);
        }
    }
}

impl Drop for Unguarded {
    fn drop(&mut self) {
        if self.0 {
            UNGUARDED.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

pub(super) struct DirectoryLock {
    base: Dir,
    path: String,
    database: File,
}

impl DirectoryLock {
    /// True also if that is unknown.
    pub(super) fn exists(&self) -> bool {
        self.base.try_exists(&self.path).unwrap_or(true)
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // After a failure, the lock ends when the file closes.
        let _ = locks::set(&self.database, LOCK_BYTES, Kind::Unlocked);
    }
}

/// Creates a guarded directory, or fails with `EEXIST`. `None` unless `path` is the lock of a database among the open `files`.
pub(super) fn take(
    open: &Open,
    path: &str,
    files: &[Arc<File>],
    unguarded: &mut Unguarded,
) -> io::Result<Option<DirectoryLock>> {
    let (base, name) = (
        open.directory()?,
        path.strip_suffix(SUFFIX).unwrap_or_default(),
    );
    let found = base
        .metadata(name)
        .ok()
        .filter(|found| found.is_file() && !open.is_read_only);
    let is_it = |id| files.iter().find(|file| identify(file).ok() == Some(id));
    let Some(file) = found.and_then(|found| is_it((found.dev(), found.ino()))) else {
        return Ok(None);
    };
    let has_journal = || {
        base.metadata(format!("{name}-journal"))
            .is_ok_and(|found| found.len() > 0)
    };
    let mut header = [0; 100];
    // A database has no header until its first commit.
    if file.read_at(&mut header, 0).is_err() || !(header.starts_with(MAGIC) || header == [0; 100]) {
        return Ok(None);
    }
    let Ok(database) = File::options().write(true).open(file_path(file)) else {
        unguarded.note(path);
        return Ok(None);
    };
    match locks::set(&database, LOCK_BYTES, Kind::Exclusive) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(Errno::EXIST.into()),
        Err(_) => {
            unguarded.note(path);
            return Ok(None);
        }
    }
    // The version of the last writer stands for that of this guest.
    let version = u32::from_be_bytes([header[96], header[97], header[98], header[99]]);
    if version == 0 || version >= RECOVERS_SINCE || !has_journal() {
        clear(open, name).or(Err(Errno::EXIST))?;
    }
    base.create_dir_with(path, DirBuilder::new().mode(GUARDED | 0o700))?;
    let path = path.to_owned();
    Ok(Some(DirectoryLock {
        base,
        path,
        database,
    }))
}

/// Removes the stale directory of a database on which the caller has a lock. Fails with `EBUSY` if it may not be stale.
pub(in crate::host) fn clear(open: &Open, database: &str) -> io::Result<()> {
    let (base, path) = (open.directory()?, format!("{database}{SUFFIX}"));
    let found = match base.symlink_metadata(&path) {
        Ok(found) if found.is_dir() => found,
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => return Ok(()),
    };
    let are_all_guarded = UNGUARDED.load(Ordering::SeqCst) == 0
        && match &open.sharing {
            Sharing::Pods(Some(predecessor)) => predecessor.is_cancelled(),
            Sharing::Pods(None) | Sharing::Container => true,
            Sharing::Machine => false,
        };
    if found.mode() & GUARDED == 0 && !are_all_guarded {
        return Err(Errno::BUSY.into());
    }
    if open.is_read_only {
        return Ok(());
    }
    match base.remove_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Errno::BUSY.into()),
        _ => Ok(()),
    }
}
