//! Reads the current content of a file.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::sync::Arc;

use super::checksums::{self, BLOCK_BYTES};
use super::{CHUNK_BLOCKS, Damaged, Files};
use crate::file::FileId;

/// A file whose content continues to change. A read repairs damaged blocks from other members, or fails with
/// [`ErrorKind::InvalidData`]. Reads block.
pub struct FileReader {
    files: Arc<Files>,
    id: FileId,
    file: checksums::Reader,
    position: u64,
}

impl FileReader {
    pub(crate) fn open(files: &Arc<Files>, id: FileId) -> io::Result<Self> {
        files.verify_replayed(id)?;
        let (file, _) = files.lock().reader(id)?.ok_or(ErrorKind::NotFound)?;
        Ok(Self {
            files: files.clone(),
            id,
            file,
            position: 0,
        })
    }

    /// The file's current size.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn size(&self) -> io::Result<u64> {
        let size = self.files.lock().size(self.id);
        Ok(self.file.size()?.min(size.unwrap_or(u64::MAX)))
    }

    fn read_blocks(&mut self, first: u64, count: usize) -> io::Result<Vec<u8>> {
        let (mut found, mut checked) = (self.file.read(first, count)?, None::<Damaged>);
        while let Some(block) = found.differing.first() {
            let (file, chunk) = (self.id, block / CHUNK_BLOCKS);
            if let Some(damaged) = checked.filter(|checked| checked.chunk >= chunk) {
                return Err(damaged.into());
            }
            let is_lost = self
                .files
                .check(file, chunk)?
                .is_some_and(|left| left.is_lost);
            checked = Some(Damaged {
                file,
                chunk,
                is_lost,
            });
            // Under the lock, so that the member is not between a write and its checksums.
            let mut unchanging = self.files.lock();
            (self.file, _) = unchanging.reader(file)?.ok_or(ErrorKind::NotFound)?;
            found = self.file.read(first, count)?;
        }
        Ok(found.bytes)
    }
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.size()?.saturating_sub(self.position);
        let length = left.min(buffer.len() as u64) as usize;
        if length == 0 {
            return Ok(0);
        }
        let (first, skip) = (self.position / BLOCK_BYTES, self.position % BLOCK_BYTES);
        let count = (skip + length as u64).div_ceil(BLOCK_BYTES) as usize;
        let bytes = self.read_blocks(first, count)?;
        buffer[..length].copy_from_slice(&bytes[skip as usize..][..length]);
        self.position += length as u64;
        Ok(length)
    }
}

impl Seek for FileReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(by) => self.position.checked_add_signed(by),
            SeekFrom::End(by) => self.size()?.checked_add_signed(by),
        };
        self.position = position.ok_or(ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
