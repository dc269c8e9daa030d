//! Disk space that is set aside for the log, so that a full disk does not stop the member.
//!
//! The file `RESERVE` holds no data. When a log write finds the disk full, the file shrinks by just what that write
//! needs: space released in advance would go to whichever process is filling the disk. The disk counts as full until
//! the file has its whole size again. With the reserve used up, a write waits for space.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use euston_platform::files::allocate;
use parking_lot::Mutex;
use rustix::fs::statvfs;

use crate::member::DiskSpace;

/// Beside the log's directory.
pub(super) const RESERVE_FILE: &str = "RESERVE";
/// Several of the largest requests, or thousands of ordinary ones.
const RESERVE_BYTES: u64 = 16 << 20;
/// The last part is kept for votes, and for entries that are already queued.
const EXHAUSTED_BELOW_BYTES: u64 = 4 << 20;
/// Free space beyond the reserve at which a full disk counts as available again: two allocations of the log.
const HEADROOM_BYTES: u64 = 4 << 20;
/// Released in addition to the size of a write, for block boundaries and file system metadata.
const SLACK_BYTES: u64 = 16 << 10;
/// Between attempts of a write that waits for space.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// See the module.
#[derive(Debug)]
pub(crate) struct Reserve {
    path: PathBuf,
    /// Held while the file changes size.
    resizing: Mutex<()>,
    space: Mutex<DiskSpace>,
    /// Whether a write waits for space. It fails instead during recovery and shutdown.
    waits: AtomicBool,
    /// Free bytes of a simulated disk.
    #[cfg(test)]
    pub(super) free: Mutex<Option<u64>>,
}

/// Whether an error means that the disk, or the user's quota on it, is full.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

impl Reserve {
    /// The reserve of a data directory; [`Reserve::fill`] creates the file.
    pub(super) fn new(data_dir: &std::path::Path) -> Self {
        Self {
            path: data_dir.join(RESERVE_FILE),
            resizing: Mutex::default(),
            space: Mutex::default(),
            waits: AtomicBool::new(false),
            #[cfg(test)]
            free: Mutex::default(),
        }
    }

    pub(crate) fn space(&self) -> DiskSpace {
        *self.space.lock()
    }

    /// Sets whether writes wait for space once the reserve is used up.
    pub(crate) fn set_waiting(&self, waits: bool) {
        self.waits.store(waits, Ordering::Release);
    }

    /// Brings the file to its whole size, or notes that the disk is full.
    ///
    /// # Errors
    /// Any but that of a full disk.
    pub(super) fn fill(&self) -> io::Result<()> {
        let _resizing = self.resizing.lock();
        match self.grow() {
            Ok(()) => self.set_space(DiskSpace::Available),
            Err(error) if is_full(&error) => self.set_full(self.bytes()),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Notes that the disk is full, without using the reserve.
    pub(super) fn note_full(&self) {
        let _resizing = self.resizing.lock();
        self.set_full(self.bytes());
    }

    /// Runs a write of about `bytes` bytes, and repeats it for as long as the disk is full.
    pub(super) fn write<T>(
        &self,
        bytes: usize,
        mut write: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            match write() {
                Err(error) if is_full(&error) => {}
                result => return result,
            }
            if self.release(bytes as u64 + SLACK_BYTES) {
                continue;
            }
            if !self.waits.load(Ordering::Acquire) {
                // Not of the kind StorageFull, to which raft-engine responds by starting another file.
                return Err(io::Error::other("No space left on device"));
            }
            thread::sleep(RETRY_PAUSE);
        }
    }

    /// Shrinks the file. Returns whether that released anything.
    fn release(&self, bytes: u64) -> bool {
        let _resizing = self.resizing.lock();
        let before = self.bytes();
        let after = before.saturating_sub(bytes);
        let released = after < before && self.open().and_then(|file| file.set_len(after)).is_ok();
        #[cfg(test)]
        if let Some(free) = self.free.lock().as_mut() {
            *free += before - after;
        }
        self.set_full(if released { after } else { 0 });
        released
    }

    fn grow(&self) -> io::Result<()> {
        let before = self.bytes();
        let wanted = match self.space() {
            DiskSpace::Available if before >= RESERVE_BYTES => return Ok(()),
            DiskSpace::Available => RESERVE_BYTES,
            DiskSpace::Full | DiskSpace::Exhausted => RESERVE_BYTES + HEADROOM_BYTES,
        };
        let missing = wanted.saturating_sub(before);
        let mut file = self.open()?;
        // A hopeless attempt would take the remaining space from other processes for a moment. Some file systems
        // report no size at all.
        if statvfs(&self.path)
            .is_ok_and(|fs| fs.f_blocks > 0 && fs.f_bfree.saturating_mul(fs.f_frsize) < missing)
        {
            return Err(ErrorKind::StorageFull.into());
        }
        self.take_simulated(missing)?;
        let grown = allocate(&mut file, before, missing);
        file.set_len(if grown.is_ok() { RESERVE_BYTES } else { before })?;
        grown
    }

    /// Takes bytes from the simulated disk of a test, if there is one.
    #[cfg(test)]
    pub(super) fn take_simulated(&self, bytes: u64) -> io::Result<()> {
        if let Some(free) = self.free.lock().as_mut() {
            *free = free.checked_sub(bytes).ok_or(ErrorKind::StorageFull)?;
        }
        Ok(())
    }

    #[cfg(not(test))]
    pub(super) fn take_simulated(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn open(&self) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.create(true).truncate(false).write(true);
        options.open(&self.path)
    }

    fn bytes(&self) -> u64 {
        self.path.metadata().map_or(0, |file| file.len())
    }

    fn set_full(&self, reserve_bytes: u64) {
        self.set_space(if reserve_bytes < EXHAUSTED_BELOW_BYTES {
            DiskSpace::Exhausted
        } else {
            DiskSpace::Full
        });
    }

    fn set_space(&self, space: DiskSpace) {
        if std::mem::replace(&mut *self.space.lock(), space) == space {
            return;
        }
        let dir = self.path.parent().unwrap_or(&self.path).display();
        let needed_mib = (RESERVE_BYTES + HEADROOM_BYTES) >> 20;
        match space {
            DiskSpace::Available => tracing::warn!(%dir, "the store's disk has free space again"),
            DiskSpace::Full => tracing::error!(
                %dir,
                "the store's disk is full (No space left on device); free at least {needed_mib} MiB"
            ),
            DiskSpace::Exhausted => tracing::error!(
                %dir,
                "the store's disk is full and its reserve is used up; this member accepts no more entries until at least {needed_mib} MiB are free"
            ),
        }
    }
}
