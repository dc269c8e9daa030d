//! Reads files as they were at one moment, while the member continues to change them.
//!
//! Before a change, the member copies the affected blocks to the view's temporary file. A reader reads the current file and
//! then replaces the blocks that have a copy.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::checksums::{self, BLOCK_BYTES, Entry, INVALID};
use super::repair::read_chunk;
use super::sizes::Sizes;
use super::{CHUNK_BLOCKS, CHUNK_BYTES, Damaged, Files, path, temporary_path};
use crate::file::{FileId, FileOp};
use crate::node::stage::absent;

/// One file or all, as of the moment when the view was made.
pub(crate) struct View {
    files: Arc<Files>,
    pub(super) sizes: Sizes,
    only: Option<FileId>,
    saved: Mutex<Saved>,
}

#[derive(Default)]
struct Saved {
    /// The files that have changed.
    files: HashMap<FileId, Original>,
    /// An unlinked file with the copied blocks.
    blocks: Option<Arc<File>>,
    block_count: u64,
    /// Why the view cannot be read any more.
    invalid: Option<String>,
}

#[derive(Default)]
struct Original {
    /// For each changed block, the number of its copy, and whether that is intact.
    blocks: BTreeMap<u64, (u64, bool)>,
    /// A link to the file, if it was removed.
    link: Option<PathBuf>,
}

impl View {
    pub(super) fn new(files: Arc<Files>, sizes: Sizes, only: Option<FileId>) -> Self {
        Self {
            files,
            sizes,
            only,
            saved: Mutex::default(),
        }
    }

    pub(super) fn is_of_all(&self) -> bool {
        self.only.is_none()
    }

    pub(super) fn invalidate(&self, why: &str) {
        self.saved.lock().invalid = Some(why.to_owned());
    }

    /// Saves what `op` is about to change. A failure affects only the view.
    pub(super) fn preserve(&self, op: &FileOp) {
        if self.only.is_some_and(|only| only != op.file()) {
            return;
        }
        let mut saved = self.saved.lock();
        if saved.invalid.is_none()
            && let Some(size) = self.sizes.get(&op.file())
            && let Err(error) = saved.preserve(&self.files.root, *size, op)
        {
            saved.invalid = Some(format!("cannot save changed blocks: {error}"));
        }
    }

    pub(crate) fn open(self: &Arc<Self>, id: FileId) -> io::Result<FileView> {
        let size = *self.sizes.get(&id).ok_or(ErrorKind::NotFound)?;
        self.files.verify_replayed(id)?;
        Ok(FileView {
            view: self.clone(),
            id,
            file: self.reader(id)?,
            size,
            offset: 0,
        })
    }

    fn reader(&self, id: FileId) -> io::Result<checksums::Reader> {
        let current = self.files.lock().reader(id)?;
        let saved = self.saved.lock();
        saved.check()?;
        match (
            current,
            saved
                .files
                .get(&id)
                .and_then(|original| original.link.as_ref()),
        ) {
            (Some((file, _)), _) => Ok(file),
            (None, link) => checksums::Reader::open(link.ok_or(ErrorKind::NotFound)?),
        }
    }
}

impl Drop for View {
    fn drop(&mut self) {
        let files = self.saved.get_mut().files.values();
        for link in files.filter_map(|original| original.link.as_ref()) {
            // What is left is removed at the next start.
            let _ = super::remove(link);
            let _ = fs::remove_file(checksums::path(link));
        }
    }
}

impl Saved {
    fn check(&self) -> io::Result<()> {
        match &self.invalid {
            Some(why) => Err(io::Error::other(why.clone())),
            None => Ok(()),
        }
    }

    fn preserve(&mut self, root: &Path, size: u64, op: &FileOp) -> io::Result<()> {
        let path = path(root, op.file());
        let original = self.files.entry(op.file()).or_default();
        if original.link.is_some() {
            return Ok(());
        }
        // Growth changes the checksum of the last block.
        let size = size.next_multiple_of(BLOCK_BYTES);
        let (start, end) = match op {
            FileOp::Write(_, offset, data) => (*offset, size.min(offset + data.len() as u64)),
            FileOp::Resize(_, to) => (*to, size),
            FileOp::Remove(_) => {
                let link = temporary_path(root);
                fs::hard_link(&path, &link)?;
                let link = original.link.insert(link);
                absent(fs::hard_link(checksums::path(&path), checksums::path(link)))?;
                return Ok(());
            }
        };
        if start >= end {
            return Ok(());
        }
        let copies = match &self.blocks {
            Some(copies) => copies,
            None => self.blocks.insert(Arc::new(unlinked_file(root)?)),
        };
        let file = checksums::Reader::open(&path)?;
        for block in start / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES) {
            if original.blocks.contains_key(&block) {
                continue;
            }
            let found = file.read(block, 1)?;
            copies.write_all_at(&found.bytes, self.block_count * BLOCK_BYTES)?;
            original
                .blocks
                .insert(block, (self.block_count, found.differing.is_empty()));
            self.block_count += 1;
        }
        Ok(())
    }
}

/// A file's content at one moment, in chunks of 1 MiB. Getting the next one blocks, and fails with
/// [`ErrorKind::InvalidData`] if it is damaged and cannot be repaired from other members.
pub struct FileView {
    view: Arc<View>,
    id: FileId,
    file: checksums::Reader,
    size: u64,
    offset: u64,
}

impl FileView {
    /// The file's size.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The next chunk, even if it is damaged.
    pub(super) fn next_chunk(&mut self, repair: bool) -> io::Result<Option<Chunk>> {
        if self.offset >= self.size {
            return Ok(None);
        }
        let number = self.offset / CHUNK_BYTES as u64;
        self.offset += CHUNK_BYTES as u64;
        let chunk = self.read(number)?;
        if chunk.damaged.is_empty() || !repair {
            return Ok(Some(chunk));
        }
        let is_lost = self
            .view
            .files
            .check(self.id, number)?
            .is_some_and(|left| left.is_lost);
        self.file = self.view.reader(self.id)?;
        Ok(Some(Chunk {
            is_lost,
            ..self.read(number)?
        }))
    }

    fn read(&self, chunk: u64) -> io::Result<Chunk> {
        let (first, mut found) = (
            chunk * CHUNK_BLOCKS,
            read_chunk(&self.file, self.size, chunk)?,
        );
        let with_entry = |block: &u64| (*block, found.entries[(block - first) as usize]);
        let mut damaged: BTreeMap<_, _> = found.differing.iter().map(with_entry).collect();
        // After the read: a block that changed before or during it has a copy by now.
        let saved = self.view.saved.lock();
        saved.check()?;
        if let (Some(original), Some(copies)) = (saved.files.get(&self.id), saved.blocks.clone()) {
            let changed = original.blocks.range(first..first + CHUNK_BLOCKS);
            let changed: Vec<_> = changed.map(|(block, copy)| (*block, *copy)).collect();
            drop(saved);
            for (block, (copy, is_intact)) in changed {
                let bytes = &mut found.bytes[((block - first) * BLOCK_BYTES) as usize..];
                copies.read_exact_at(&mut bytes[..BLOCK_BYTES as usize], copy * BLOCK_BYTES)?;
                match is_intact {
                    true => damaged.remove(&block),
                    false => damaged.insert(block, INVALID),
                };
            }
        }
        found
            .bytes
            .truncate((self.size - first * BLOCK_BYTES).min(CHUNK_BYTES as u64) as usize);
        Ok(Chunk {
            bytes: found.bytes.into(),
            damaged,
            is_lost: false,
        })
    }
}

#[derive(Default)]
pub(super) struct Chunk {
    pub(super) bytes: Bytes,
    /// The damaged blocks, with the checksums that they should have.
    pub(super) damaged: BTreeMap<u64, Entry>,
    is_lost: bool,
}

impl Iterator for FileView {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        let (file, chunk) = (self.id, self.offset / CHUNK_BYTES as u64);
        let intact = |Chunk {
                          bytes,
                          damaged,
                          is_lost,
                      }| match damaged.is_empty() {
            true => Ok(bytes),
            false => Err(Damaged {
                file,
                chunk,
                is_lost,
            }
            .into()),
        };
        Some(self.next_chunk(true).transpose()?.and_then(intact))
    }
}

fn unlinked_file(root: &Path) -> io::Result<File> {
    let path = temporary_path(root);
    let file = File::create_new(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}
