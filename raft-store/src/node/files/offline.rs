//! The files of a member that does not run.

use std::collections::{HashMap, HashSet};
use std::io::{self, ErrorKind};

use super::checksums::{BLOCK_BYTES, Reader};
use super::repair::read_chunk;
use super::{CHUNK_BYTES, Files, path};
use crate::file::{FileId, FileOp};

/// The blocks that replaying the log writes, which a crash may have left in any state.
#[derive(Default)]
pub(in crate::node) struct Replayed {
    blocks: HashSet<(FileId, u64)>,
    /// The smallest size that each file is given.
    truncated: HashMap<FileId, u64>,
}

impl Replayed {
    pub(in crate::node) fn add(&mut self, op: &FileOp) {
        let size = match op {
            FileOp::Write(id, offset, data) => {
                let blocks =
                    offset / BLOCK_BYTES..(offset + data.len() as u64).div_ceil(BLOCK_BYTES);
                return self.blocks.extend(blocks.map(|block| (*id, block)));
            }
            FileOp::Resize(_, size) => size - size % BLOCK_BYTES,
            FileOp::Remove(_) => 0,
        };
        let smallest = self.truncated.entry(op.file()).or_insert(size);
        *smallest = size.min(*smallest);
    }
}

impl Files {
    /// The files that replaying the log would leave damaged. Changes nothing.
    pub(in crate::node) fn damaged_after(&self, log: &Replayed) -> io::Result<Vec<FileId>> {
        let is_damaged = |id, size: u64| {
            let file = match Reader::open(&path(&self.root, id)) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(size > 0),
                opened => opened?,
            };
            for chunk in 0..size.div_ceil(CHUNK_BYTES as u64) {
                let differing = read_chunk(&file, size, chunk)?.differing;
                if differing
                    .iter()
                    .any(|block| !log.blocks.contains(&(id, *block)))
                {
                    return Ok(true);
                }
            }
            io::Result::Ok(file.size()? < size)
        };
        let mut damaged = Vec::new();
        for (id, size) in self.sizes() {
            if is_damaged(id, size.min(*log.truncated.get(&id).unwrap_or(&size)))? {
                damaged.push(id);
            }
        }
        Ok(damaged)
    }

    /// Turns the missing parts of all files into damaged blocks, so that a new group can take the sizes from the directory.
    pub(in crate::node) fn restore_sizes(&self) -> io::Result<()> {
        self.sizes()
            .try_for_each(|(id, _)| self.lock().reader(id).map(drop))
    }
}
