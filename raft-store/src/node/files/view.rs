//! Reads files as they were at one moment, while the member continues to change them.
//!
//! Before a change, the member copies the affected blocks to the view's temporary file. A reader reads the current file and
//! then replaces the blocks that have a copy.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::checksums::{self, BLOCK_BYTES, read_available};
use super::{FILES, path, temporary_path};
use crate::file::{FileId, FileOp};

/// The size of the chunks in which a file is read.
pub(super) const CHUNK_BYTES: usize = 1 << 20;

/// One file or all, as of the moment when the view was made.
pub(crate) struct View {
    root: PathBuf,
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
    /// `None` if the file did not exist.
    size: Option<u64>,
    /// For each changed block, the number of its copy.
    blocks: BTreeMap<u64, u64>,
    /// A link to the file, if it was removed.
    link: Option<PathBuf>,
}

impl View {
    pub(super) fn new(root: &Path, only: Option<FileId>) -> Self {
        Self {
            root: root.to_owned(),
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
            && let Err(error) = saved.preserve(&self.root, op)
        {
            saved.invalid = Some(format!("cannot save changed blocks: {error}"));
        }
    }

    /// The files that existed.
    pub(super) fn list(&self) -> io::Result<BTreeSet<FileId>> {
        let mut ids = BTreeSet::new();
        for entry in fs::read_dir(self.root.join(FILES))? {
            let name = entry?.file_name();
            let id = name.to_str().map(|name| u128::from_str_radix(name, 16));
            ids.extend(id.and_then(Result::ok).map(FileId));
        }
        // After the listing, which may have missed or included any file that changed meanwhile.
        let saved = self.saved.lock();
        saved.check()?;
        for (id, original) in &saved.files {
            match original.size {
                Some(_) => ids.insert(*id),
                None => ids.remove(id),
            };
        }
        Ok(ids)
    }

    pub(crate) fn open(self: &Arc<Self>, id: FileId) -> io::Result<FileView> {
        // While this is held, no first change or removal of the file can begin.
        let saved = self.saved.lock();
        saved.check()?;
        let original = saved.files.get(&id);
        let file = match original.and_then(|original| original.link.as_ref()) {
            Some(link) => checksums::Reader::open(link)?,
            None => checksums::Reader::open(&path(&self.root, id))?,
        };
        let size = match original {
            Some(original) => original.size.ok_or(ErrorKind::NotFound)?,
            None => file.size()?,
        };
        Ok(FileView {
            view: self.clone(),
            id,
            file,
            size,
            offset: 0,
        })
    }
}

impl Drop for View {
    fn drop(&mut self) {
        let files = self.saved.get_mut().files.values();
        for link in files.filter_map(|original| original.link.as_ref()) {
            // What is left is removed at the next start.
            let _ = super::remove(link);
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

    fn preserve(&mut self, root: &Path, op: &FileOp) -> io::Result<()> {
        let path = path(root, op.file());
        let original = match self.files.entry(op.file()) {
            std::collections::hash_map::Entry::Occupied(known) => known.into_mut(),
            std::collections::hash_map::Entry::Vacant(new) => {
                let size = match fs::metadata(&path) {
                    Err(error) if error.kind() == ErrorKind::NotFound => None,
                    found => Some(found?.len()),
                };
                new.insert(Original {
                    size,
                    ..Original::default()
                })
            }
        };
        let Some(size) = original.size.filter(|_| original.link.is_none()) else {
            return Ok(());
        };
        let (start, end) = match op {
            FileOp::Write(_, offset, data) => (*offset, size.min(offset + data.len() as u64)),
            FileOp::Resize(_, to) => (*to, size),
            FileOp::Remove(_) => {
                let link = temporary_path(root);
                fs::hard_link(&path, &link)?;
                original.link = Some(link);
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
        let file = File::open(&path)?;
        for block in start / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES) {
            if original.blocks.contains_key(&block) {
                continue;
            }
            let mut data = [0; BLOCK_BYTES as usize];
            read_available(&file, &mut data, block * BLOCK_BYTES)?;
            copies.write_all_at(&data, self.block_count * BLOCK_BYTES)?;
            original.blocks.insert(block, self.block_count);
            self.block_count += 1;
        }
        Ok(())
    }
}

/// A file's content at one moment, in chunks of 1 MiB. Getting the next one blocks, and fails with
/// [`ErrorKind::InvalidData`] if it is damaged.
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

    /// `offset` is at the start of a block.
    fn read(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        let count = length.div_ceil(BLOCK_BYTES as usize);
        let (mut data, differing) = self.file.read(offset / BLOCK_BYTES, count)?;
        data.truncate(length);
        // After the read: a block that changed before or during it has a copy by now.
        let saved = self.view.saved.lock();
        saved.check()?;
        // The last block also changes without a copy, when the file grows.
        let has_changed = |block: &u64| {
            saved.files.get(&self.id).is_some_and(|original| {
                original.blocks.contains_key(block) || *block == self.size / BLOCK_BYTES
            })
        };
        if let Some(block) = differing.into_iter().find(|block| !has_changed(block)) {
            return Err(self.file.damage(block));
        }
        let (Some(original), Some(copies)) = (saved.files.get(&self.id), saved.blocks.clone())
        else {
            return Ok(data.into());
        };
        let blocks = offset / BLOCK_BYTES..(offset + length as u64).div_ceil(BLOCK_BYTES);
        let changed = original.blocks.range(blocks);
        let changed: Vec<_> = changed.map(|(block, copy)| (*block, *copy)).collect();
        drop(saved);
        for (block, copy) in changed {
            let start = (block * BLOCK_BYTES - offset) as usize;
            let end = length.min(start + BLOCK_BYTES as usize);
            copies.read_exact_at(&mut data[start..end], copy * BLOCK_BYTES)?;
        }
        Ok(data.into())
    }
}

impl Iterator for FileView {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        let offset = self.offset;
        let length = (self.size - offset).min(CHUNK_BYTES as u64);
        self.offset += length;
        (length > 0).then(|| self.read(offset, length as usize))
    }
}

fn unlinked_file(root: &Path) -> io::Result<File> {
    let path = temporary_path(root);
    let file = File::create_new(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}
