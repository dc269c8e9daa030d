//! Builds an image's file system from its layers.
//!
//! File contents go into numbered files of a scratch directory, and names into a [`Tree`] in
//! memory. No name from an archive reaches the disk before all layers are applied and verified.

pub(crate) mod archive;
mod error;
pub(crate) mod reuse;
#[cfg(test)]
mod tests;
pub(crate) mod tree;
mod zstd;

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use tempfile::TempDir;

use crate::files::{Entry, Files};
use crate::layout::Descriptor;
pub(crate) use error::UnpackError;
use tree::{Change, FileId, Node, Tree};

/// File contents of all layers but the program's, including files that later layers remove.
const BYTES_MAX: u64 = 4 << 30;
/// Regular files of all layers together.
const FILES_MAX: usize = 2 * tree::ENTRIES_MAX;
/// The first layers of an image, whose listings are kept in memory so that a later image can [`reuse`] them.
const LISTINGS_MAX: usize = 8;
pub(crate) const WASM_MAGIC: &[u8] = b"\0asm";

pub(crate) struct Builder {
    pub(crate) tree: Tree,
    scratch: TempDir,
    files: usize,
    bytes_left: u64,
    /// Contents that are in another bundle.
    borrowed: HashMap<FileId, PathBuf>,
    listings: Vec<(Descriptor, reuse::Listing)>,
    /// A layer that is declared to be an archive and is an unnamed Wasm binary.
    pub(crate) bare_program: Option<FileId>,
}

impl Builder {
    /// Creates the scratch directory in `parent`, which must be on the destination's file system.
    pub(crate) fn new_in(parent: &Path) -> Result<Self, UnpackError> {
        Ok(Self {
            tree: Tree::default(),
            scratch: TempDir::new_in(parent).map_err(UnpackError::Write)?,
            files: 0,
            bytes_left: BYTES_MAX,
            borrowed: HashMap::new(),
            listings: Vec::new(),
            bare_program: None,
        })
    }

    /// Applies a layer: an archive, or one file of an artifact.
    pub(crate) fn apply(
        &mut self,
        layer: &Descriptor,
        content: &mut dyn Read,
    ) -> Result<(), UnpackError> {
        let (head, mut content) = archive::peek(content)?;
        let is_wasm = head.starts_with(WASM_MAGIC);
        if !is_wasm && layer.is_archive(&head) {
            let store = |file: &mut dyn Read, modified| self.store(file, Some(modified));
            let changes = archive::read(&mut content, archive::LAYER_BYTES_MAX, store)?;
            return self.apply_changes(layer, changes);
        }
        let file = self.store(&mut content, None)?;
        if is_wasm && layer.title().is_none() {
            self.bare_program = Some(file);
        }
        let name = layer
            .title()
            .map_or_else(|| layer.digest.hex(), str::to_owned);
        self.tree
            .add(&tree::relative(Path::new(&name))?, Node::File(file))
    }

    fn apply_changes(
        &mut self,
        layer: &Descriptor,
        changes: Vec<(PathBuf, Change)>,
    ) -> Result<(), UnpackError> {
        let listing = reuse::listing(&changes).filter(|_| self.listings.len() < LISTINGS_MAX);
        self.listings
            .extend(listing.map(|listing| (layer.clone(), listing)));
        self.tree.apply(changes)
    }

    fn next_id(&mut self) -> Result<FileId, UnpackError> {
        if self.files >= FILES_MAX {
            return Err(tree::too_many_entries());
        }
        self.files += 1;
        Ok(self.files - 1)
    }

    fn charge(&mut self, bytes: u64) -> Result<(), UnpackError> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or_else(|| {
            UnpackError::Invalid(format!("its files have more than {BYTES_MAX} bytes"))
        })?;
        Ok(())
    }

    /// Stores a file's content. `modified` is in seconds since 1970.
    pub(crate) fn store(
        &mut self,
        content: &mut dyn Read,
        modified: Option<u64>,
    ) -> Result<FileId, UnpackError> {
        let id = self.next_id()?;
        let mut file = File::create_new(self.path(id)).map_err(UnpackError::Write)?;
        let bytes = copy(&mut content.take(self.bytes_left + 1), &mut file)?;
        self.charge(bytes)?;
        // Python compares it with the time recorded in `.pyc` files.
        if let Some(time) = modified.and_then(|s| UNIX_EPOCH.checked_add(Duration::from_secs(s))) {
            file.set_modified(time).map_err(UnpackError::Write)?;
        }
        Ok(id)
    }

    /// Where a stored content is until the builder is dropped.
    pub(crate) fn path(&self, file: FileId) -> PathBuf {
        let borrowed = self.borrowed.get(&file).cloned();
        borrowed.unwrap_or_else(|| self.scratch.path().join(file.to_string()))
    }

    /// Creates the directory `root` with the tree in it.
    pub(crate) fn write(&self, root: &Path) -> Result<(), UnpackError> {
        fs::create_dir(root).map_err(UnpackError::Write)?;
        for entry in self.tree.entries() {
            let (name, node) = entry?;
            let path = root.join(name);
            let written = match node {
                Node::Directory => fs::create_dir(path),
                Node::File(file) => fs::hard_link(self.path(file), path),
                Node::Symlink(target) => std::os::unix::fs::symlink(target, path),
            };
            written
                .map_err(|e| UnpackError::entry(name, format_args!("cannot be created: {e}")))?;
        }
        Ok(())
    }

    /// Passes the tree to `sink`, parents first.
    pub(crate) fn replay(&self, sink: &mut dyn Files) -> Result<(), UnpackError> {
        let mut first_names = HashMap::new();
        for entry in self.tree.entries() {
            let (path, node) = entry?;
            let put = match node {
                Node::Directory => sink.put(path, Entry::Directory),
                Node::Symlink(target) => sink.put(path, Entry::Link(target)),
                Node::File(file) => match *first_names.entry(file).or_insert(path) {
                    first if first != path => sink.put(path, Entry::Same(first.to_owned())),
                    _ => File::open(self.path(file))
                        .and_then(|mut content| sink.put(path, Entry::File(&mut content))),
                },
            };
            put.map_err(UnpackError::Write)?;
        }
        Ok(())
    }
}

/// Like [`io::copy`], but tells read errors from write errors.
pub(crate) fn copy(from: &mut dyn Read, into: &mut dyn Write) -> Result<u64, UnpackError> {
    let mut buffer = vec![0; 64 << 10];
    let mut size = 0;
    loop {
        let count = match from.read(&mut buffer) {
            Ok(0) => return Ok(size),
            Ok(count) => count,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
            Err(e) => return Err(UnpackError::Read(e)),
        };
        size += count as u64;
        into.write_all(&buffer[..count])
            .map_err(UnpackError::Write)?;
    }
}
