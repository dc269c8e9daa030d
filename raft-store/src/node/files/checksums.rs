//! The checksums of a file's blocks, in a second file beside it.
//!
//! `ID.crc` has a little-endian CRC-32 for each block of 4 KiB; the last block is padded with zeros. A block whose entry is 0 or
//! missing is not checked, so a file without checksums is valid. Every change recomputes the entries of its blocks, so replaying the
//! log repairs them together with the data. A change of part of a damaged block must not make the rest look intact, so it writes
//! [`INVALID`].

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

pub(crate) const BLOCK_BYTES: u64 = 4096;
pub(super) const BLOCK: usize = BLOCK_BYTES as usize;
const ENTRY: usize = size_of::<u32>();
pub(super) const UNCHECKED: Entry = [0; ENTRY];
/// The entry of a damaged block whose correct checksum is unknown.
pub(super) const INVALID: Entry = *b"BAD!";

pub(super) type Entry = [u8; ENTRY];

/// Where the checksums of the file at `data` are.
pub(super) fn path(data: &Path) -> PathBuf {
    data.with_extension("crc")
}

/// Consecutive blocks, with zeros after the end of the file.
pub(super) struct Blocks {
    pub(super) bytes: Vec<u8>,
    pub(super) entries: Vec<Entry>,
    /// The numbers of those that are unreadable or do not match their checksums, which a concurrent change can cause too.
    pub(super) differing: Vec<u64>,
}

/// Changes a file together with its checksums.
pub(super) struct Writer {
    data: File,
    checksums: File,
    /// The changes may have been made in part before a crash, so a mismatch need not be damage.
    pub(super) is_replaying: bool,
    /// The blocks that did not match their checksums before they were changed in part.
    pub(super) mismatches: Vec<u64>,
}

impl Writer {
    /// Creates the files if necessary.
    pub(super) fn open(data: &Path) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        Ok(Self {
            data: options.open(data)?,
            checksums: options.open(path(data))?,
            is_replaying: false,
            mismatches: Vec::new(),
        })
    }

    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let (first, mut skip) = (offset / BLOCK_BYTES, (offset % BLOCK_BYTES) as usize);
        let (mut entries, mut rest) = (Vec::new(), bytes);
        while !rest.is_empty() {
            let (part, after) = rest.split_at(rest.len().min(BLOCK - skip));
            entries.push(match part.len() {
                BLOCK => checksum(part),
                _ => self.entry_after(first + entries.len() as u64, skip, part)?,
            });
            (skip, rest) = (0, after);
        }
        self.data.write_all_at(bytes, offset)?;
        self.set_entries(first, &entries)
    }

    pub(super) fn resize(&mut self, size: u64) -> io::Result<()> {
        let (last, kept) = (size / BLOCK_BYTES, (size % BLOCK_BYTES) as usize);
        let entry = (kept > 0).then(|| self.entry_after(last, kept, &[0; BLOCK][kept..]));
        let entry = entry.transpose()?;
        self.data.set_len(size)?;
        self.checksums
            .set_len(size.div_ceil(BLOCK_BYTES) * ENTRY as u64)?;
        self.set_entries(last, entry.as_slice())
    }

    /// Replaces a whole block of a file that has `size` bytes.
    pub(super) fn replace(&self, block: u64, bytes: &[u8], size: u64) -> io::Result<()> {
        self.data.write_all_at(bytes, block * BLOCK_BYTES)?;
        if (block + 1) * BLOCK_BYTES > size {
            self.data.set_len(size)?;
        }
        self.set_entries(block, &[checksum(bytes)])
    }

    /// Extends a file that has lost its end to `size`, and returns the affected blocks, which then fail their checks.
    pub(super) fn restore_size(&self, size: u64) -> io::Result<Range<u64>> {
        let found = self.data.metadata()?.len();
        if found >= size {
            return Ok(0..0);
        }
        let end = size.div_ceil(BLOCK_BYTES);
        for first in (found.div_ceil(BLOCK_BYTES)..end).step_by(BLOCK) {
            self.set_entries(
                first,
                &vec![INVALID; (end - first).min(BLOCK_BYTES) as usize],
            )?;
        }
        self.checksums.sync_data()?;
        self.data.set_len(size)?;
        Ok(found / BLOCK_BYTES..end)
    }

    pub(super) fn set_entries(&self, first: u64, entries: &[Entry]) -> io::Result<()> {
        self.checksums
            .write_all_at(entries.as_flattened(), first * ENTRY as u64)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.data.sync_data()?;
        self.checksums.sync_data()
    }

    /// The entry of a block once `part` has been written at `skip`.
    fn entry_after(&mut self, block: u64, skip: usize, part: &[u8]) -> io::Result<Entry> {
        let mut found = read(&self.data, Some(&self.checksums), block, 1)?;
        found.bytes[skip..][..part.len()].copy_from_slice(part);
        let (before, after) = (found.entries[0], checksum(&found.bytes));
        if found.differing.is_empty() || before == after {
            return Ok(after);
        }
        self.mismatches.push(block);
        Ok(if self.is_replaying && before != INVALID {
            after
        } else {
            INVALID
        })
    }
}

/// Reads a file, and compares it with its checksums.
pub(super) struct Reader {
    data: File,
    checksums: Option<File>,
}

impl Reader {
    pub(super) fn open(data: &Path) -> io::Result<Self> {
        Ok(Self {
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

    /// Reads `count` blocks from block `first` on.
    pub(super) fn read(&self, first: u64, count: usize) -> io::Result<Blocks> {
        read(&self.data, self.checksums.as_ref(), first, count)
    }
}

fn read(data: &File, checksums: Option<&File>, first: u64, count: usize) -> io::Result<Blocks> {
    let (mut bytes, mut entries) = (vec![0; count * BLOCK], vec![UNCHECKED; count]);
    let is_readable = read_sectors(data, &mut bytes, first * BLOCK_BYTES)?;
    if let Some(checksums) = checksums
        && !read_sectors(checksums, entries.as_flattened_mut(), first * ENTRY as u64)?
    {
        entries.fill(INVALID);
    }
    let mut differing = Vec::new();
    for ((number, block), entry) in (first..).zip(bytes.chunks_mut(BLOCK)).zip(&mut entries) {
        if !is_readable && !read_sectors(data, block, number * BLOCK_BYTES)? {
            *entry = INVALID;
        }
        if *entry != UNCHECKED && *entry != checksum(block) {
            differing.push(number);
        }
    }
    Ok(Blocks {
        bytes,
        entries,
        differing,
    })
}

/// As [`read_available`]; false if the disk cannot read a sector.
fn read_sectors(file: &File, data: &mut [u8], offset: u64) -> io::Result<bool> {
    match read_available(file, data, offset) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => Ok(false),
        read => read.map(|()| true),
    }
}

pub(super) fn checksum(block: &[u8]) -> Entry {
    crc32fast::hash(block).to_le_bytes()
}

/// Fills `data` up to the end of the file.
fn read_available(file: &File, mut data: &mut [u8], mut offset: u64) -> io::Result<()> {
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
