//! Changes of replicated files, which a transaction can carry.

use std::fmt;

use bytes::Bytes;

use crate::error::Error;

/// The largest file: 1 TiB, which common file systems support. A write that the disk rejects would stop every member.
pub const FILE_BYTES_MAX: u64 = 1 << 40;
/// What a change takes in a request beside its data.
const OP_BYTES: usize = 48;

/// The name of a file. An ID must not be used again after its file was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FileId(pub u128);

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A change of a file. None depends on a file's content, so that the log can be replayed over files that are ahead of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileOp {
    /// Writes at an offset, and creates the file if necessary.
    Write(FileId, u64, Bytes),
    /// Truncates or extends with zeros, and creates the file if necessary.
    Resize(FileId, u64),
    /// Removes the file if it exists.
    Remove(FileId),
}

impl FileOp {
    pub(crate) fn file(&self) -> FileId {
        match self {
            Self::Write(file, ..) | Self::Resize(file, _) | Self::Remove(file) => *file,
        }
    }

    /// Rejects changes beyond [`FILE_BYTES_MAX`], and returns their size in a request.
    pub(crate) fn check_all(ops: &[Self]) -> Result<usize, Error> {
        let mut bytes = 0;
        for op in ops {
            let (start, data) = match op {
                Self::Write(_, offset, data) => (*offset, data.len()),
                Self::Resize(_, size) => (*size, 0),
                Self::Remove(_) => (0, 0),
            };
            let end = start.saturating_add(data as u64);
            if end > FILE_BYTES_MAX {
                return Err(Error::TooLarge {
                    what: "a file's size in bytes",
                    size: end.try_into().unwrap_or(usize::MAX),
                    max: FILE_BYTES_MAX.try_into().unwrap_or(usize::MAX),
                });
            }
            bytes += OP_BYTES + data;
        }
        Ok(bytes)
    }
}
