//! Reads the current content of a file.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::sync::Arc;

use super::checksums::{self, BLOCK_BYTES};
use super::{Files, path};
use crate::file::FileId;

/// A file whose content continues to change. A read of a damaged block fails with [`ErrorKind::InvalidData`]. Reads block.
pub struct FileReader {
    files: Arc<Files>,
    file: checksums::Reader,
    position: u64,
}

impl FileReader {
    pub(crate) fn open(files: &Arc<Files>, id: FileId) -> io::Result<Self> {
        let _unchanging = files.lock();
        Ok(Self {
            files: files.clone(),
            file: checksums::Reader::open(&path(&files.root, id))?,
            position: 0,
        })
    }

    /// The file's current size.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn size(&self) -> io::Result<u64> {
        self.file.size()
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
        let (mut bytes, mut differing) = self.file.read(first, count)?;
        if !differing.is_empty() {
            // The member may have been between a write and its checksums.
            let _unchanging = self.files.lock();
            (bytes, differing) = self.file.read(first, count)?;
        }
        if let Some(block) = differing.first() {
            return Err(self.file.damage(*block));
        }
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
