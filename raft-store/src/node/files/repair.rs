//! Finds damaged blocks, and replaces them with another member's.
//!
//! A peer reads its blocks at some log position between the start and the end of the exchange. This member records its own changes
//! of those blocks during the whole exchange and applies them on top, which gives the current content whatever that position was.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;

use super::checksums::{BLOCK, BLOCK_BYTES, Blocks, Reader, UNCHECKED, Writer, checksum};
use super::{CHUNK_BYTES, Files, Locked, path, sizes};
use crate::file::{FileId, FileOp};
use crate::node::stage::absent;

/// Blocks are checked and requested by chunk.
pub(crate) const CHUNK_BLOCKS: u64 = CHUNK_BYTES as u64 / BLOCK_BYTES;
/// How long a repair waits for others.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// The other members.
pub(crate) trait BlockSource: Send + Sync {
    /// Their intact copies of some blocks. This member has applied at least as much as they had when it returns. Blocks.
    fn fetch(&self, file: FileId, blocks: Vec<u64>) -> io::Result<Copies>;
}

/// Intact blocks by number.
#[derive(Default)]
pub(crate) struct Copies {
    pub(crate) blocks: BTreeMap<u64, Bytes>,
    /// Asking again would not give more.
    pub(crate) is_final: bool,
}

/// Damage that is not repaired. Reads fail with it, inside an error of [`ErrorKind::InvalidData`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the file {file} is damaged in the MiB from byte {}", chunk * CHUNK_BYTES as u64)]
pub struct Damaged {
    /// The file.
    pub file: FileId,
    /// The number of the chunk.
    pub chunk: u64,
    /// Every member has responded, and none has an intact copy.
    pub is_lost: bool,
}

impl From<Damaged> for io::Error {
    fn from(damaged: Damaged) -> Self {
        Self::new(ErrorKind::InvalidData, damaged)
    }
}

/// What a member knows about its damage.
#[derive(Default)]
pub(super) struct Findings {
    /// Chunks that need a repair; after a failed one, whether they are lost.
    chunks: BTreeMap<(FileId, u64), Option<bool>>,
    /// Blocks that did not match during the replay of the log. A peer's copy replaces them; without one they count as intact.
    unverified: BTreeSet<(FileId, u64)>,
    /// The blocks that are being fetched, with the bytes that have been written to them since.
    fetching: BTreeMap<(FileId, u64), Vec<Option<u8>>>,
}

fn of_file(id: FileId) -> RangeInclusive<(FileId, u64)> {
    (id, 0)..=(id, u64::MAX)
}

/// An empty file that makes the member check the file at `data` after a start.
pub(super) fn marker(data: &Path) -> PathBuf {
    data.with_extension("damaged")
}

impl Findings {
    pub(super) fn record(&mut self, op: &FileOp) {
        if let FileOp::Remove(id) = op {
            self.chunks.retain(|(file, _), _| file != id);
            self.unverified.retain(|(file, _)| file != id);
        }
        for ((_, block), written) in self.fetching.range_mut(of_file(op.file())) {
            let start = block * BLOCK_BYTES;
            let (offset, end, data) = match op {
                FileOp::Write(_, offset, data) => (*offset, offset + data.len() as u64, &data[..]),
                FileOp::Resize(_, size) => (*size, u64::MAX, &[][..]),
                FileOp::Remove(_) => continue,
            };
            for at in offset.max(start)..end.min(start + BLOCK_BYTES) {
                written[(at - start) as usize] =
                    Some(*data.get((at - offset) as usize).unwrap_or(&0));
            }
        }
    }
}

impl Locked<'_> {
    /// Schedules a check of some blocks.
    pub(super) fn suspect(&mut self, id: FileId, blocks: Range<u64>) {
        for chunk in blocks.start / CHUNK_BLOCKS..blocks.end.div_ceil(CHUNK_BLOCKS) {
            self.inner
                .findings
                .chunks
                .entry((id, chunk))
                .or_insert_with(|| {
                    self.files.suspected.notify_one();
                    None
                });
        }
    }

    pub(super) fn suspect_mismatches(&mut self, id: FileId, file: &mut Writer) {
        for block in file.mismatches.drain(..) {
            self.suspect(id, block..block + 1);
            if file.is_replaying {
                self.inner.findings.unverified.insert((id, block));
            }
        }
    }

    pub(super) fn suspect_marked(&mut self) -> io::Result<()> {
        for id in sizes::list(&self.files.root, ".damaged")?.keys() {
            self.suspect(*id, 0..self.size(*id).unwrap_or(0).div_ceil(BLOCK_BYTES));
        }
        Ok(())
    }

    /// Opens or creates a file. A missing part becomes damaged blocks.
    pub(super) fn writer(&mut self, id: FileId) -> io::Result<Writer> {
        let file = Writer::open(&path(&self.files.root, id))?;
        let missing = file.restore_size(self.size(id).unwrap_or(0))?;
        self.suspect(id, missing);
        Ok(file)
    }

    /// The same for reading, with the file's size; `None` if the state has no such file.
    pub(super) fn reader(&mut self, id: FileId) -> io::Result<Option<(Reader, u64)>> {
        if self.inner.is_closed {
            return Err(io::Error::other("the member has stopped"));
        }
        let (Some(size), data) = (self.size(id), path(&self.files.root, id)) else {
            return Ok(None);
        };
        match Reader::open(&data) {
            Ok(file) if file.size()? >= size => return Ok(Some((file, size))),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            // Without the kind, which callers would take for a removed file.
            _ => self.writer(id).map_err(io::Error::other)?,
        };
        Ok(Some((Reader::open(&data)?, size)))
    }

    /// The blocks of a chunk that need a peer's copy. Blocks without a checksum get one.
    fn examine(&mut self, id: FileId, chunk: u64) -> io::Result<Vec<u64>> {
        let Some((file, size)) = self.reader(id)? else {
            return Ok(Vec::new());
        };
        let (first, mut found) = (chunk * CHUNK_BLOCKS, read_chunk(&file, size, chunk)?);
        if found.entries.contains(&UNCHECKED) {
            let blocks = found.entries.iter_mut().zip(found.bytes.chunks(BLOCK));
            for (entry, bytes) in blocks.filter(|(entry, _)| **entry == UNCHECKED) {
                *entry = checksum(bytes);
            }
            self.writer(id)?.set_entries(first, &found.entries)?;
        }
        let unverified = &self.inner.findings.unverified;
        let is_needed =
            |block: &u64| found.differing.contains(block) || unverified.contains(&(id, *block));
        Ok((first..first + found.entries.len() as u64)
            .filter(is_needed)
            .collect())
    }

    /// Writes the fetched blocks that are still needed, and returns their file.
    fn replace(&mut self, id: FileId, chunk: u64, copies: &Copies) -> io::Result<Option<Writer>> {
        let fetching = std::mem::take(&mut self.inner.findings.fetching);
        let (needed, Some(size)) = (self.examine(id, chunk)?, self.size(id)) else {
            return Ok(None);
        };
        let (file, mut count) = (self.writer(id)?, 0);
        for block in needed {
            self.inner.findings.unverified.remove(&(id, block));
            if let (Some(copy), Some(written)) =
                (copies.blocks.get(&block), fetching.get(&(id, block)))
            {
                let bytes = copy
                    .iter()
                    .zip(written)
                    .map(|(old, new)| new.unwrap_or(*old));
                file.replace(block, &bytes.collect::<Vec<_>>(), size)?;
                count += 1;
            }
        }
        if count > 0 {
            self.files
                .repaired_bytes
                .fetch_add(count * BLOCK_BYTES, Relaxed);
            let data = path(&self.files.root, id);
            tracing::warn!(
                blocks = count,
                "repaired damage in {} from another member",
                data.display()
            );
        }
        Ok((count > 0).then_some(file))
    }

    /// Records the state of a chunk after a repair.
    fn conclude(&mut self, id: FileId, chunk: u64, is_lost: bool) -> io::Result<Option<Damaged>> {
        let (is_intact, data) = (
            self.examine(id, chunk)?.is_empty(),
            path(&self.files.root, id),
        );
        let Findings {
            chunks,
            unverified,
            fetching,
        } = &mut self.inner.findings;
        fetching.clear();
        if is_intact {
            unverified.retain(|(file, block)| (*file, block / CHUNK_BLOCKS) != (id, chunk));
            if chunks.remove(&(id, chunk)).is_some() && chunks.range(of_file(id)).next().is_none() {
                absent(fs::remove_file(marker(&data)))?;
            }
            return Ok(None);
        }
        if !chunks
            .range(of_file(id))
            .any(|(_, known)| *known == Some(is_lost))
        {
            let members = if is_lost {
                "no member"
            } else {
                "no member that responds"
            };
            tracing::error!(
                "{} is damaged, and {members} has an intact copy",
                data.display()
            );
            // Without it, the next read or scrub finds the damage again.
            drop(File::create(marker(&data)));
        }
        if chunks.insert((id, chunk), Some(is_lost)).is_none() {
            self.files.suspected.notify_one();
        }
        Ok(Some(Damaged {
            file: id,
            chunk,
            is_lost,
        }))
    }
}

pub(super) fn read_chunk(file: &Reader, size: u64, chunk: u64) -> io::Result<Blocks> {
    let first = chunk * CHUNK_BLOCKS;
    let count = size
        .div_ceil(BLOCK_BYTES)
        .saturating_sub(first)
        .min(CHUNK_BLOCKS);
    file.read(first, count as usize)
}

impl Files {
    /// Checks and repairs a chunk of [`CHUNK_BYTES`], and returns the damage that remains. Use it only after
    /// [`crate::Store::read_index`]. Blocks.
    pub fn check(&self, id: FileId, chunk: u64) -> io::Result<Option<Damaged>> {
        let mut locked = self.lock();
        let is_suspect = locked.inner.findings.chunks.contains_key(&(id, chunk));
        let Some((file, size)) = locked.reader(id)? else {
            return Ok(None);
        };
        // The member does not wait for this read, which also fills the page cache for those under the lock.
        drop(locked);
        let found = read_chunk(&file, size, chunk)?;
        if !is_suspect && found.differing.is_empty() && !found.entries.contains(&UNCHECKED) {
            return Ok(None);
        }
        let busy = || io::Error::other("too many damaged blocks are being repaired");
        let _exclusive = self
            .repairing
            .try_lock_for(QUEUE_TIMEOUT)
            .ok_or_else(busy)?;
        let mut locked = self.lock();
        let needed = locked.examine(id, chunk)?;
        let Some(source) = self.source.get().filter(|_| !needed.is_empty()) else {
            return locked.conclude(id, chunk, false);
        };
        let unwritten = needed.iter().map(|block| ((id, *block), vec![None; BLOCK]));
        locked.inner.findings.fetching = unwritten.collect();
        drop(locked);
        let count = needed.len();
        let Ok(copies) = source.fetch(id, needed) else {
            return self.lock().conclude(id, chunk, false);
        };
        let replaced = self.lock().replace(id, chunk, &copies)?;
        replaced.as_ref().map_or(Ok(()), Writer::sync)?;
        self.lock()
            .conclude(id, chunk, copies.is_final && copies.blocks.len() < count)
    }

    /// Compares a file's unverified blocks with a peer's, before they are read.
    pub(super) fn verify_replayed(&self, id: FileId) -> io::Result<()> {
        let locked = self.lock();
        let blocks = locked.inner.findings.unverified.range(of_file(id));
        let chunks: BTreeSet<_> = blocks.map(|(_, block)| block / CHUNK_BLOCKS).collect();
        drop(locked);
        chunks
            .into_iter()
            .try_for_each(|chunk| self.check(id, chunk).map(drop))
    }

    /// This member's intact copies of some blocks, for another member.
    pub(crate) fn copies(&self, id: FileId, blocks: &[u64]) -> io::Result<Copies> {
        let mut copies = Copies {
            is_final: true,
            ..Copies::default()
        };
        for &block in blocks {
            let mut locked = self.lock();
            let has_block = |(_, size): &(Reader, u64)| block < size.div_ceil(BLOCK_BYTES);
            let Some((file, _)) = locked.reader(id)?.filter(has_block) else {
                continue;
            };
            let found = file.read(block, 1)?;
            if !found.differing.is_empty() {
                locked.suspect(id, block..block + 1);
            } else if locked.inner.findings.unverified.contains(&(id, block)) {
                copies.is_final = false;
            } else {
                copies.blocks.insert(block, found.bytes.into());
            }
        }
        Ok(copies)
    }

    /// The chunks that need a [`Files::check`], in order.
    pub fn damaged(&self) -> Vec<Damaged> {
        let inner = self.inner.lock();
        let chunks = inner.findings.chunks.iter();
        chunks
            .map(|(&(file, chunk), lost)| Damaged {
                file,
                chunk,
                is_lost: *lost == Some(true),
            })
            .collect()
    }

    /// Returns when [`Files::damaged`] has grown since the last call, or [`Files::store_sizes`] is due.
    pub async fn needs_maintenance(&self) {
        self.suspected.notified().await;
    }

    /// The bytes of the blocks that were repaired, and of the responses that were received for that.
    pub fn repair_bytes(&self) -> (u64, u64) {
        (
            self.repaired_bytes.load(Relaxed),
            self.received_bytes.load(Relaxed),
        )
    }
}
