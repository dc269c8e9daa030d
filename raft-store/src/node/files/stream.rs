//! Files as a stream of bytes, which precedes the snapshot of the keys in a transfer or backup.
//!
//! ```text
//! "EUSTFIL1" | block .. | end
//! block: u128 file | u64 offset | u32 length | u32 crc32 of the other fields and the data | data
//! damage: a block whose offset is all ones but the lowest bit. Its data lists the damaged 4 KiB of the block before it:
//!        (u64 number in the file | u32 correct crc32) ..
//! end:   a block without data, whose offset is all ones and whose file is the number of blocks before it
//! ```
//! Numbers are little endian. Files are in the order of their IDs, and each has at least one block. Releases before
//! feature level 6 reject a stream that lists damage.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::sync::Arc;

use super::checksums::{self, BLOCK_BYTES, Entry, Reader, Writer};
use super::{CHUNK_BYTES, View, repair};
use crate::file::FileId;
use crate::node::dir::sync_dir;

pub(super) const MAGIC: &[u8] = b"EUSTFIL1";
const HEADER_BYTES: usize = 32;
const CHECKED_BYTES: usize = HEADER_BYTES - 4;
pub(super) const END: u64 = u64::MAX;
pub(super) const DAMAGE: u64 = END - 1;
/// A large file is synced at this interval, so that no sync of a log waits behind all of it.
const UNSYNCED_BYTES: u64 = 8 << 20;

/// Writes the files of a view, and returns those with damage that could not be repaired. A member repairs what it receives, so
/// `for_member` stops repairing a file at the first failure.
pub(in crate::node) fn pack(
    view: &Arc<View>,
    for_member: bool,
    out: &mut impl Write,
) -> io::Result<Vec<FileId>> {
    out.write_all(MAGIC)?;
    let (mut blocks, mut damaged) = (0, Vec::new());
    for &id in view.sizes.keys() {
        let mut chunks = view.open(id)?;
        let (mut offset, mut is_intact) = (0, true);
        let mut next = Some(chunks.next_chunk(true)?.unwrap_or_default());
        while let Some(chunk) = next {
            write_block(out, id.0, offset, &chunk.bytes)?;
            offset += chunk.bytes.len() as u64;
            blocks += 1;
            if !chunk.damaged.is_empty() {
                let rows = chunk.damaged.into_iter();
                let list =
                    rows.flat_map(|(block, entry)| block.to_le_bytes().into_iter().chain(entry));
                write_block(out, id.0, DAMAGE, &list.collect::<Vec<_>>())?;
                blocks += 1;
                is_intact = false;
            }
            next = chunks.next_chunk(is_intact || !for_member)?;
        }
        damaged.extend((!is_intact).then_some(id));
    }
    write_block(out, blocks, END, &[]).map(|()| damaged)
}

pub(super) fn write_block(
    out: &mut impl Write,
    file: u128,
    offset: u64,
    data: &[u8],
) -> io::Result<()> {
    let length = (data.len() as u32).to_le_bytes();
    let header = [&file.to_le_bytes()[..], &offset.to_le_bytes(), &length].concat();
    out.write_all(&header)?;
    out.write_all(&checksum(&header, data))?;
    out.write_all(data)
}

fn checksum(header: &[u8], data: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header);
    hasher.update(data);
    hasher.finalize().to_le_bytes()
}

/// Writes the files of a stream into an empty directory, durably.
pub(in crate::node) struct Unpacker {
    dir: PathBuf,
    /// The files that these will replace, which may have the last intact copy of a block.
    replaced: Option<PathBuf>,
    /// The beginning of the next part.
    buffer: Vec<u8>,
    has_magic: bool,
    blocks: u128,
    /// The file that is being written, and its size so far.
    current: Option<(FileId, Writer, u64)>,
    is_complete: bool,
}

impl Unpacker {
    pub(super) fn new(dir: PathBuf, replaced: Option<PathBuf>) -> Self {
        Self {
            dir,
            replaced,
            buffer: Vec::new(),
            has_magic: false,
            blocks: 0,
            current: None,
            is_complete: false,
        }
    }

    /// Takes the next bytes, and returns those that follow the files.
    pub(in crate::node) fn write<'a>(&mut self, mut bytes: &'a [u8]) -> io::Result<&'a [u8]> {
        while !self.is_complete {
            let missing = self.part_bytes()? - self.buffer.len();
            if missing == 0 {
                self.take_part()?;
                continue;
            }
            if bytes.is_empty() {
                break;
            }
            let (taken, rest) = bytes.split_at(missing.min(bytes.len()));
            self.buffer.extend_from_slice(taken);
            bytes = rest;
        }
        Ok(bytes)
    }

    /// Fails unless all files have arrived.
    pub(in crate::node) fn finish(&self) -> io::Result<()> {
        match self.is_complete {
            true => Ok(()),
            false => Err(invalid("they are truncated")),
        }
    }

    /// The size of the part that the buffer begins, as far as it is known.
    fn part_bytes(&self) -> io::Result<usize> {
        if !self.has_magic {
            return Ok(MAGIC.len());
        }
        match parse_header(&self.buffer) {
            None => Ok(HEADER_BYTES),
            Some((.., length)) if length <= CHUNK_BYTES => Ok(HEADER_BYTES + length),
            Some(_) => Err(invalid("a block is too long")),
        }
    }

    fn take_part(&mut self) -> io::Result<()> {
        let mut part = std::mem::take(&mut self.buffer);
        match parse_header(&part) {
            Some((file, offset, _)) => {
                let (header, data) = part.split_at(HEADER_BYTES);
                if checksum(&header[..CHECKED_BYTES], data) != header[CHECKED_BYTES..] {
                    return Err(invalid("a block's checksum does not match"));
                }
                match offset {
                    DAMAGE => self.take_damage(FileId(file), data)?,
                    _ => self.take_block(FileId(file), offset, data)?,
                }
            }
            None if part == MAGIC => self.has_magic = true,
            None => return Err(invalid("their header is unknown")),
        }
        part.clear();
        self.buffer = part;
        Ok(())
    }

    fn take_damage(&mut self, id: FileId, list: &[u8]) -> io::Result<()> {
        let misplaced = || invalid("a list of damaged blocks does not fit its file");
        let current = self.current.as_ref().filter(|(known, ..)| *known == id);
        let ((_, file, size), name) = (current.ok_or_else(misplaced)?, id.to_string());
        let own = self
            .replaced
            .as_ref()
            .and_then(|dir| Reader::open(&dir.join(&name)).ok());
        for row in list.chunks(size_of::<u64>() + size_of::<Entry>()) {
            let (block, entry) = row.split_first_chunk().ok_or_else(misplaced)?;
            let block = u64::from_le_bytes(*block);
            let entry = Entry::try_from(entry)
                .ok()
                .filter(|_| block < size.div_ceil(BLOCK_BYTES));
            let entry = entry.ok_or_else(misplaced)?;
            match own.as_ref().map(|own| own.read(block, 1)) {
                Some(Ok(own)) if checksums::checksum(&own.bytes) == entry => {
                    file.replace(block, &own.bytes, *size)?
                }
                _ => file.set_entries(block, &[entry])?,
            }
        }
        File::create(repair::marker(&self.dir.join(name)))?;
        self.blocks += 1;
        Ok(())
    }

    fn take_block(&mut self, id: FileId, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut file = match self.current.take() {
            Some((known, file, size)) if (known, size) == (id, offset) => file,
            previous => {
                if let Some((_, file, _)) = &previous {
                    file.sync()?;
                }
                if (id.0, offset) == (self.blocks, END) {
                    self.is_complete = true;
                    return sync_dir(&self.dir);
                }
                if offset != 0 || previous.is_some_and(|(known, ..)| known >= id) {
                    return Err(invalid("a block is missing or out of order"));
                }
                Writer::open(&self.dir.join(id.to_string()))?
            }
        };
        file.write(offset, data)?;
        let size = offset + data.len() as u64;
        if size / UNSYNCED_BYTES > offset / UNSYNCED_BYTES {
            file.sync()?;
        }
        self.blocks += 1;
        self.current = Some((id, file, size));
        Ok(())
    }
}

fn parse_header(bytes: &[u8]) -> Option<(u128, u64, usize)> {
    let (file, rest) = bytes.get(..HEADER_BYTES)?.split_first_chunk()?;
    let (offset, rest) = rest.split_first_chunk()?;
    Some((
        u128::from_le_bytes(*file),
        u64::from_le_bytes(*offset),
        u32::from_le_bytes(*rest.first_chunk()?) as usize,
    ))
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        format!("the snapshot's files are damaged: {why}"),
    )
}
