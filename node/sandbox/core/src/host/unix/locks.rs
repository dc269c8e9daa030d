//! A sandbox's advisory locks.
//!
//! They are the kernel's, so they hold against other processes, and end with this one. The files of an image are the exception:
//! all its containers have the same inodes, so those locks are kept in memory for each container.

use super::directory_locks::{self, DirectoryLock, Unguarded};
use super::ranges::Ranges;
use super::{FileId, Open, Sharing, identify};
use crate::host::open_files::OpenFiles;
use euston_platform::files::file_path;
use euston_platform::locks::{self, END, Kind};
use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use tokio::sync::RwLock;
use wasmtime_wasi::OpenMode;

pub(super) const RANGES_MAX: usize = 4_096;

/// A container's locks on the files of its image.
#[derive(Default)]
pub(crate) struct ImageLocks(Mutex<BTreeMap<FileId, Arc<RwLock<()>>>>);

impl ImageLocks {
    fn take(&self, file: FileId, kind: Kind) -> io::Result<Option<Box<dyn Send>>> {
        let mut all = self.0.lock();
        all.retain(|_, lock| Arc::strong_count(lock) > 1);
        let lock = all.entry(file).or_default().clone();
        Ok(match kind {
            Kind::Shared => Some(Box::new(lock.try_read_owned().or(Err(Errno::AGAIN))?)),
            Kind::Exclusive => Some(Box::new(lock.try_write_owned().or(Err(Errno::AGAIN))?)),
            _ => None,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Process(FileId),
    OpenFile(RawFd),
}

/// The locks of one owner on one file.
struct Held {
    /// For a process, the file is opened again, so that all its descriptors are one owner to the kernel.
    file: Arc<File>,
    ranges: Ranges,
    in_image: Option<(Kind, Box<dyn Send>)>,
}

impl Drop for Held {
    /// A stream, or a child process before its `exec`, may keep the file open. After a failure, the locks end when it closes.
    fn drop(&mut self) {
        let _ = flock(&self.file, FlockOperation::NonBlockingUnlock);
        let _ = locks::set(&self.file, 0..END, Kind::Unlocked);
    }
}

pub(crate) struct Locks {
    held: BTreeMap<Owner, Held>,
    directories: Vec<DirectoryLock>,
    unguarded: Unguarded,
    image: Arc<ImageLocks>,
    /// Counts the files that locks keep open.
    files: OpenFiles,
}

fn is_in_image(open: &Open) -> bool {
    open.is_read_only && matches!(open.sharing, Sharing::Container)
}

impl Locks {
    pub(crate) fn new(image: Arc<ImageLocks>, files: OpenFiles) -> Self {
        Self {
            held: BTreeMap::new(),
            directories: Vec::new(),
            unguarded: Unguarded::default(),
            image,
            files,
        }
    }

    /// Counts the open files, with `more` that are about to be opened.
    fn count(&mut self, more: usize) -> io::Result<()> {
        let open = self.held.len() + 2 * self.directories.len();
        Ok(self.files.reserve(open, more).or(Err(Errno::NOLCK))?)
    }

    fn held(&mut self, open: &Open, by_process: bool) -> io::Result<&mut Held> {
        let owner = match by_process {
            _ if open.is_mount => return Err(Errno::BADF.into()),
            true => Owner::Process(identify(&open.file)?),
            false => Owner::OpenFile(open.file.as_raw_fd()),
        };
        let mut file = open.file.clone();
        if !self.held.contains_key(&owner) {
            self.count(1)?;
            if by_process {
                file = Arc::new(reopen(open)?);
            }
        }
        let new = || Held {
            file,
            ranges: Ranges::default(),
            in_image: None,
        };
        Ok(self.held.entry(owner).or_insert_with(new))
    }

    /// As `flock`: a conversion that fails loses the old lock.
    pub(in crate::host) fn lock(&mut self, open: &Open, kind: Kind) -> io::Result<()> {
        let image = self.image.clone();
        let held = self.held(open, false)?;
        if is_in_image(open) {
            held.in_image.take_if(|(old, _)| *old != kind);
            if held.in_image.is_none() {
                held.in_image = image
                    .take(identify(&open.file)?, kind)?
                    .map(|guard| (kind, guard));
            }
            return Ok(());
        }
        let operation = match kind {
            Kind::Shared => FlockOperation::NonBlockingLockShared,
            Kind::Exclusive => FlockOperation::NonBlockingLockExclusive,
            _ => FlockOperation::NonBlockingUnlock,
        };
        Ok(flock(&held.file, operation)?)
    }

    pub(in crate::host) fn lock_range(
        &mut self,
        open: &Open,
        by_process: bool,
        range: Range<u64>,
        kind: Kind,
    ) -> io::Result<()> {
        let needed = match kind {
            Kind::Shared => OpenMode::READ,
            Kind::Exclusive => OpenMode::WRITE,
            _ => OpenMode::empty(),
        };
        if !open.access.contains(needed) {
            return Err(Errno::BADF.into());
        }
        // No descriptor of such a file permits an exclusive lock, so nothing can conflict.
        if is_in_image(open) {
            return Ok(());
        }
        let total: usize = self.held.values().map(|held| held.ranges.len()).sum();
        let held = self.held(open, by_process)?;
        let ranges = held.ranges.with(range.clone(), kind);
        if total - held.ranges.len() + ranges.len() > RANGES_MAX {
            return Err(Errno::NOLCK.into());
        }
        locks::set(&held.file, range, kind)?;
        held.ranges = ranges;
        Ok(())
    }

    pub(in crate::host) fn find(
        &mut self,
        open: &Open,
        by_process: bool,
        range: Range<u64>,
        kind: Kind,
    ) -> io::Result<(Range<u64>, Kind)> {
        match kind {
            Kind::Unlocked => Err(Errno::INVAL.into()),
            _ if is_in_image(open) => Ok((range, Kind::Unlocked)),
            _ => locks::find(&self.held(open, by_process)?.file, range, kind),
        }
    }

    /// Ends the locks that end with a descriptor.
    pub(in crate::host) fn close(&mut self, file: &File) {
        self.held.remove(&Owner::OpenFile(file.as_raw_fd()));
        if matches!(self.held.first_key_value(), Some((Owner::Process(_), _)))
            && let Ok(id) = identify(file)
        {
            self.held.remove(&Owner::Process(id));
        }
        let _ = self.count(0);
    }

    /// Creates the directory `path` if it is SQLite's lock for one of the open `files`, and returns whether it is.
    pub(in crate::host) fn lock_directory(
        &mut self,
        base: &Open,
        path: &str,
        files: &[Arc<File>],
    ) -> io::Result<bool> {
        self.forget_removed_directories();
        self.count(2)?;
        let taken = directory_locks::take(base, path, files, &mut self.unguarded)?;
        Ok(taken.map(|lock| self.directories.push(lock)).is_some())
    }

    pub(in crate::host) fn has_directories(&self) -> bool {
        !self.directories.is_empty()
    }

    pub(in crate::host) fn forget_removed_directories(&mut self) {
        self.directories.retain(DirectoryLock::exists);
        let _ = self.count(0);
    }
}

fn reopen(open: &Open) -> io::Result<File> {
    let found = open.file.metadata()?;
    // Opening a device or a pipe has effects.
    if !found.is_file() && !found.is_dir() {
        return Err(Errno::NOLCK.into());
    }
    let path = file_path(&open.file);
    let writable = File::options()
        .read(true)
        .write(!open.is_read_only)
        .open(&path);
    writable.or_else(|_| File::open(path))
}
