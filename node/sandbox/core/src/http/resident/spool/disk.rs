//! The files of buffered bodies. They have no names, and count towards the namespace's disk space and open files.

use crate::host::mount::{HostDir, Mount};
use crate::host::open_files::{FileAccounts, OpenFiles};
use crate::host::space::{Growth, Space, no_space};
use euston_platform::descriptors::{self, Class};
use euston_shares::{Pool, Tenant};
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The size of one file.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// The files of one container, which must leave descriptors for its guests.
const FILES_MAX: usize = 256;
const READ_BYTES: u64 = 128 << 10;

/// Bounds the threads that the node's reads and writes use.
static OPERATIONS: LazyLock<Pool> = LazyLock::new(|| Pool::new(16));

/// The part of the disk that a container's bodies use.
pub(crate) struct Disk {
    directory: HostDir,
    space: Arc<dyn Space>,
    files: FileAccounts,
    tenant: Tenant,
    held_bytes: AtomicU64,
    slots: Arc<Semaphore>,
}

impl Disk {
    /// Uses the container's root directory. `None` unless that has a limit on its space.
    pub(crate) fn of(mounts: &[Mount], files: &FileAccounts, tenant: &Tenant) -> Option<Arc<Self>> {
        let root = mounts.iter().find(|mount| mount.guest == "/")?;
        Some(Arc::new(Self {
            space: root.host.space()?,
            directory: root.host.clone(),
            files: files.clone(),
            tenant: tenant.clone(),
            held_bytes: AtomicU64::new(0),
            slots: Arc::new(Semaphore::new(FILES_MAX)),
        }))
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let _permit = OPERATIONS.acquire(&self.tenant, 1).await;
        tokio::task::spawn_blocking(work).await?
    }

    async fn create(self: &Arc<Self>) -> io::Result<Spill> {
        let slot = Arc::clone(&self.slots).try_acquire_owned();
        let slot = slot.map_err(io::Error::other)?;
        let mut open = OpenFiles::new(self.files.clone());
        open.reserve(0, 1).map_err(io::Error::other)?;
        let _entry = self.space.try_reserve(Growth::ENTRY).ok_or_else(no_space)?;
        let directory = self.directory.clone();
        let file = self.run(move || tempfile::tempfile_in(directory.ready()?));
        let file = Arc::new(file.await?);
        descriptors::admit(&*file, Class::Application)?;
        self.space.opened(&file);
        Ok(Spill {
            disk: Arc::clone(self),
            file,
            read: 0,
            written: 0,
            _open: (open, slot),
        })
    }

    /// Appends to the file, which is created if there is none. A failure changes nothing.
    pub(super) async fn append(
        self: &Arc<Self>,
        spill: &mut Option<Spill>,
        blocks: &Arc<VecDeque<Vec<u8>>>,
    ) -> io::Result<()> {
        let bytes = blocks.iter().map(|block| block.len() as u64).sum::<u64>();
        let mut offset = spill.as_ref().map_or(0, |spill| spill.written);
        // Clients get at most half of what the application could write.
        let free = self.space.room().await.free.bytes;
        if offset + bytes > FILE_BYTES_MAX || self.held_bytes.load(Relaxed) + 2 * bytes > free {
            return Err(no_space());
        }
        let reserved = self.space.try_reserve(Growth::new(bytes, 0));
        let _reserved = reserved.ok_or_else(no_space)?;
        let mut own = match spill.take() {
            Some(own) => own,
            None => self.create().await?,
        };
        let (file, blocks) = (Arc::clone(&own.file), Arc::clone(blocks));
        let written = self.run(move || {
            for block in blocks.iter() {
                file.write_all_at(block, offset)?;
                offset += block.len() as u64;
            }
            Ok(())
        });
        let written = written.await;
        if written.is_ok() {
            own.written += bytes;
            self.held_bytes.fetch_add(bytes, Relaxed);
        }
        *spill = Some(own).filter(|own| !own.is_read());
        written
    }
}

/// The file of one body.
pub(super) struct Spill {
    disk: Arc<Disk>,
    file: Arc<File>,
    read: u64,
    written: u64,
    _open: (OpenFiles, OwnedSemaphorePermit),
}

impl Spill {
    pub(super) fn is_read(&self) -> bool {
        self.read == self.written
    }

    pub(super) async fn read(&mut self) -> io::Result<Vec<u8>> {
        let (file, offset) = (Arc::clone(&self.file), self.read);
        let bytes = READ_BYTES.min(self.written - offset);
        let data = self.disk.run(move || {
            let mut data = vec![0; bytes as usize];
            file.read_exact_at(&mut data, offset).map(|()| data)
        });
        let data = data.await?;
        self.read += bytes;
        Ok(data)
    }
}

impl Drop for Spill {
    fn drop(&mut self) {
        self.disk.held_bytes.fetch_sub(self.written, Relaxed);
    }
}
