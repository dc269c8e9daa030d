//! The files that a member must have, with their sizes. Without this list, a missing or truncated file would look intact.
//!
//! ```text
//! SIZES: "EUSTSIZ1" | u64 group | u64 log index | (u128 file | u64 size) .. | u32 crc32 of all before
//! ```
//! Numbers are little endian. It is written after the files are synced, and replaying the log brings it up to date. If it is
//! damaged or older than the snapshot, as after a release that does not write it, the directory is listed instead.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use super::FILES;
use crate::file::{FileId, FileOp};
use crate::node::dir::write_whole;

const NAME: &str = "SIZES";
pub(super) const MAGIC: &[u8] = b"EUSTSIZ1";

pub(super) type Sizes = imbl::OrdMap<FileId, u64>;

pub(super) fn apply(sizes: &mut Sizes, op: &FileOp) {
    match op {
        FileOp::Write(id, offset, data) => {
            let end = if data.is_empty() {
                0
            } else {
                offset + data.len() as u64
            };
            if sizes.get(id).is_none_or(|size| *size < end) {
                sizes.insert(*id, end);
            }
        }
        FileOp::Resize(id, size) => drop(sizes.insert(*id, *size)),
        FileOp::Remove(id) => drop(sizes.remove(id)),
    }
}

pub(super) fn write(root: &Path, group: u64, index: u64, sizes: &Sizes) -> io::Result<()> {
    let bytes = encode(group, index, sizes);
    write_whole(&root.join(NAME), |file| file.write_all(&bytes))
}

pub(super) fn encode(group: u64, index: u64, sizes: &Sizes) -> Vec<u8> {
    let mut bytes = [MAGIC, &group.to_le_bytes(), &index.to_le_bytes()].concat();
    for (id, size) in sizes {
        bytes.extend_from_slice(&id.0.to_le_bytes());
        bytes.extend_from_slice(&size.to_le_bytes());
    }
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// The stored list, if it is valid for the snapshot at `index`.
pub(super) fn read(root: &Path, group: u64, index: u64) -> Option<Sizes> {
    decode(&fs::read(root.join(NAME)).ok()?, group, index)
}

pub(super) fn decode(bytes: &[u8], group: u64, index: u64) -> Option<Sizes> {
    let (body, checksum) = bytes.split_last_chunk()?;
    let rest = body
        .strip_prefix(MAGIC)?
        .strip_prefix(&group.to_le_bytes())?;
    let (written_at, rows) = rest.split_first_chunk()?;
    if crc32fast::hash(body).to_le_bytes() != *checksum || u64::from_le_bytes(*written_at) < index {
        return None;
    }
    let row = |row: &[u8]| {
        let (id, size) = row.split_first_chunk()?;
        Some((
            FileId(u128::from_le_bytes(*id)),
            u64::from_le_bytes(size.try_into().ok()?),
        ))
    };
    rows.chunks(24).map(row).collect()
}

/// The files in the directory whose names are an ID and `suffix`.
pub(super) fn list(root: &Path, suffix: &str) -> io::Result<Sizes> {
    let mut sizes = Sizes::new();
    for entry in fs::read_dir(root.join(FILES))? {
        let entry = entry?;
        let name = entry.file_name();
        let id = name.to_str().and_then(|name| name.strip_suffix(suffix));
        if let Some(Ok(id)) = id.map(|id| u128::from_str_radix(id, 16)) {
            sizes.insert(FileId(id), entry.metadata()?.len());
        }
    }
    Ok(sizes)
}
