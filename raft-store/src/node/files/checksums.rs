//! The checksums of a file's blocks, in a second file beside it.
//!
//! `ID.crc` has a little-endian CRC-32 for each block of 4 KiB; the last block is padded with zeros. A block whose entry is 0 or
//! missing is not checked, so a file without checksums is valid. Every change recomputes the entries of its blocks, so replaying the
//! log repairs them together with the data.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

pub(super) const BLOCK_BYTES: u64 = 4096;
const BLOCK: usize = BLOCK_BYTES as usize;
const ENTRY: usize = size_of::<u32>();

/// Where the checksums of the file at `data` are.
pub(super) fn path(data: &Path) -> PathBuf {
    data.with_extension("crc")
}

/// Changes a file together with its checksums.
pub(super) struct Writer {
    data: File,
    checksums: File,
}

impl Writer {
    /// Creates the files if necessary.
    pub(super) fn open(data: &Path) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        Ok(Self {
            data: options.open(data)?,
            checksums: options.open(path(data))?,
        })
    }

    pub(super) fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        self.data.write_all_at(bytes, offset)?;
        let first = offset / BLOCK_BYTES;
        let mut entries = Vec::new();
        for block in first..(offset + bytes.len() as u64).div_ceil(BLOCK_BYTES) {
            let start = (block * BLOCK_BYTES).checked_sub(offset);
            let whole = start.and_then(|start| bytes[start as usize..].get(..BLOCK));
            entries.extend(match whole {
                Some(whole) => checksum(whole),
                None => self.stored_checksum(block)?,
            });
        }
        self.checksums.write_all_at(&entries, first * ENTRY as u64)
    }

    pub(super) fn resize(&self, size: u64) -> io::Result<()> {
        self.data.set_len(size)?;
        let blocks = size.div_ceil(BLOCK_BYTES);
        self.checksums.set_len(blocks * ENTRY as u64)?;
        if size.is_multiple_of(BLOCK_BYTES) {
            return Ok(());
        }
        let last = self.stored_checksum(blocks - 1)?;
        self.checksums
            .write_all_at(&last, (blocks - 1) * ENTRY as u64)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.data.sync_data()?;
        self.checksums.sync_data()
    }

    fn stored_checksum(&self, block: u64) -> io::Result<[u8; ENTRY]> {
        let mut bytes = [0; BLOCK];
        read_available(&self.data, &mut bytes, block * BLOCK_BYTES)?;
        Ok(checksum(&bytes))
    }
}

/// Reads a file, and compares it with its checksums.
pub(super) struct Reader {
    path: PathBuf,
    data: File,
    checksums: Option<File>,
}

impl Reader {
    pub(super) fn open(data: &Path) -> io::Result<Self> {
        Ok(Self {
            path: data.to_owned(),
            data: File::open(data)?,
            checksums: match File::open(path(data)) {
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                opened => Some(opened?),
            },
        })
    }

    pub(super) fn size(&self) -> io::Result<u64> {
        Ok(self.data.metadata()?.len())
    }

    /// Reads `count` blocks from block `first` on, with zeros after the end of the file. Also returns the blocks that do not
    /// match their checksums, which a concurrent change can cause too.
    pub(super) fn read(&self, first: u64, count: usize) -> io::Result<(Vec<u8>, Vec<u64>)> {
        let (mut bytes, mut entries) = (vec![0; count * BLOCK], vec![0; count * ENTRY]);
        read_available(&self.data, &mut bytes, first * BLOCK_BYTES)?;
        if let Some(checksums) = &self.checksums {
            read_available(checksums, &mut entries, first * ENTRY as u64)?;
        }
        let blocks = (first..).zip(bytes.chunks(BLOCK).zip(entries.chunks(ENTRY)));
        let differing = blocks
            .filter(|(_, (block, entry))| *entry != [0; ENTRY] && *entry != checksum(block))
            .map(|(number, _)| number)
            .collect();
        Ok((bytes, differing))
    }

    /// Logs that a block is damaged, and returns the error for its reader.
    pub(super) fn damage(&self, block: u64) -> io::Error {
        let message = format!(
            "{} is damaged: the block at byte {} does not match its checksum",
            self.path.display(),
            block * BLOCK_BYTES
        );
        tracing::error!("{message}");
        io::Error::new(ErrorKind::InvalidData, message)
    }
}

fn checksum(block: &[u8]) -> [u8; ENTRY] {
    crc32fast::hash(block).to_le_bytes()
}

/// Fills `data` up to the end of the file.
pub(super) fn read_available(file: &File, mut data: &mut [u8], mut offset: u64) -> io::Result<()> {
    while !data.is_empty() {
        match file.read_at(data, offset) {
            Ok(0) => break,
            Ok(read) => (data, offset) = (&mut data[read..], offset + read as u64),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
