//! Limits on the disk space that guests use. The node decides, and each kind of write reserves its space first.

use futures::future::BoxFuture;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::sync::Arc;

pub use euston_databases::Reservation;

/// The allocation unit of common file systems.
pub const BLOCK_BYTES: u64 = 4096;

/// An estimate of what an operation adds to a file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Growth {
    /// Allocated bytes.
    pub bytes: u64,
    /// Files, directories and links.
    pub files: u64,
    /// It is needed to run an application or to delete its data, and may exceed the limits somewhat.
    pub is_overhead: bool,
}

impl Growth {
    /// A new file, directory or link.
    pub const ENTRY: Self = Self::new(BLOCK_BYTES, 1);

    /// Of an application's data.
    pub const fn new(bytes: u64, files: u64) -> Self {
        Self {
            bytes,
            files,
            is_overhead: false,
        }
    }

    /// The same amount as overhead.
    #[must_use]
    pub fn overhead(self) -> Self {
        Self {
            is_overhead: true,
            ..self
        }
    }

    /// Of a write at `offset`, or at the file's end.
    pub(crate) fn of_write(file: impl AsFd, offset: Option<u64>, bytes: u64) -> io::Result<Self> {
        let stat = rustix::fs::fstat(file)?;
        let (size, allocated) = (
            stat.st_size.cast_unsigned(),
            u64::try_from(stat.st_blocks).unwrap_or(0) * 512,
        );
        Ok(Self::new(
            new_bytes(size, allocated, offset.unwrap_or(size), bytes),
            0,
        ))
    }
}

/// The bytes that a write may allocate. Any block of a sparse file may be a hole.
fn new_bytes(size: u64, allocated: u64, offset: u64, bytes: u64) -> u64 {
    let present = if allocated < size {
        0
    } else {
        size.div_ceil(BLOCK_BYTES)
    };
    let end = offset.saturating_add(bytes).div_ceil(BLOCK_BYTES);
    let blocks = end.saturating_sub(present.max(offset / BLOCK_BYTES));
    if bytes == 0 {
        0
    } else {
        blocks.saturating_mul(BLOCK_BYTES)
    }
}

/// How much a directory may hold, and how much of that is left.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Room {
    /// The size of its volume.
    pub limit: Growth,
    /// What can still be written.
    pub free: Growth,
}

impl Room {
    /// Only the file system limits it.
    pub const UNLIMITED: Self = Self {
        limit: Growth::new(u64::MAX, u64::MAX),
        free: Growth::new(u64::MAX, u64::MAX),
    };
}

/// The space of a directory. A reservation is dropped once its operation has ended.
pub trait Space: Send + Sync {
    /// Decides at once, on a usage that may still include deleted files.
    fn try_reserve(&self, growth: Growth) -> Option<Reservation>;

    /// Measures the usage, and then decides. Any thread can poll the result.
    fn reserve_measured(&self, growth: Growth) -> BoxFuture<'_, Option<Reservation>>;

    /// Notes a file that was opened, which keeps its blocks if it is unlinked. Returns its space, if that is another.
    fn opened(&self, file: &Arc<File>) -> Option<Arc<dyn Space>>;

    /// Identifies a volume with a size limit. Files cannot be renamed or linked into or out of it.
    fn boundary(&self) -> Option<usize>;

    /// An estimate, which may still count deleted files. Any thread can poll the result.
    fn room(&self) -> BoxFuture<'_, Room> {
        Box::pin(std::future::ready(Room::UNLIMITED))
    }
}

impl dyn Space {
    /// Reserves space.
    ///
    /// # Errors
    /// `ENOSPC`.
    pub async fn reserve(&self, growth: Growth) -> io::Result<Reservation> {
        match self.try_reserve(growth) {
            Some(reservation) => Ok(reservation),
            None => self.reserve_measured(growth).await.ok_or_else(no_space),
        }
    }

    /// The same on a thread that may block.
    ///
    /// # Errors
    /// `ENOSPC`.
    pub fn blocking_reserve(&self, growth: Growth) -> io::Result<Reservation> {
        futures::executor::block_on(self.reserve(growth))
    }
}

/// The error of a full disk.
pub fn no_space() -> io::Error {
    rustix::io::Errno::NOSPC.into()
}

/// A source of data for the disk. Each read reserves the space for its bytes until the next one, and may block.
pub struct Metered<R> {
    source: R,
    space: Option<Arc<dyn Space>>,
    growth: fn(u64) -> Growth,
    reservation: Option<Reservation>,
}

impl<R> Metered<R> {
    /// For the content of one file.
    pub fn file(source: R, space: Option<Arc<dyn Space>>) -> Self {
        Self {
            source,
            space,
            growth: |bytes| Growth::new(bytes, 0),
            reservation: None,
        }
    }

    /// For a tar archive. Any short read may be the header of a file.
    pub fn archive(source: R, space: Arc<dyn Space>) -> Self {
        Self {
            growth: |bytes| Growth::new(bytes.max(BLOCK_BYTES), u64::from(bytes <= 512)).overhead(),
            ..Self::file(source, Some(space))
        }
    }
}

impl<R: Read> Read for Metered<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reservation = None;
        let read = self.source.read(buffer)?;
        if let Some(space) = self.space.as_ref().filter(|_| read > 0) {
            self.reservation = Some(space.blocking_reserve((self.growth)(read as u64))?);
        }
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_counts_the_blocks_that_it_may_allocate() {
        for (size, allocated, offset, bytes, blocks) in [
            (0, 0, 0, 1, 1),
            (1, 4096, 1, 4095, 0),
            (8192, 8192, 0, 8193, 1),
            (0, 0, (1 << 40) - 1, 2, 2),
            (1 << 30, 4096, 8192, 4096, 1),
            (0, 0, 7, 0, 0),
            (0, 0, u64::MAX, 9, 1),
        ] {
            assert_eq!(
                new_bytes(size, allocated, offset, bytes),
                blocks * BLOCK_BYTES
            );
        }
    }
}
