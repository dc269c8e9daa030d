//! The files of a volume as a tar archive; independent of Kubernetes and wasmtime.
//!
//! [`export`] writes an archive, also while guests use the directory. [`extract`] and [`check`] read one. Directories and
//! archives are untrusted: no path or link leads outside the directory, and memory use does not depend on file sizes.

mod database;
mod export;
mod extract;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod modes;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};

pub use database::{Reserve, Writers};
pub use export::{export, export_within};
pub use extract::{check, extract};
#[doc(hidden)]
pub use modes::visible_mode;

/// Nested directories. Each level holds a descriptor and a stack frame.
const DEPTH_MAX: usize = 128;

/// The trailer that ends a node's export: [`RESULT_OK`], or the cause of the failure.
pub const RESULT_TRAILER: &str = "euston-result";
/// The export is complete.
pub const RESULT_OK: &str = "ok";

/// The state of a volume's directory, as its node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Status {
    /// It does not exist.
    Missing,
    /// It has no entries.
    Empty,
    /// It has entries.
    HasFiles,
}

/// What an archive holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Summary {
    /// Regular files and links.
    pub files: u64,
    /// The size of the regular files.
    pub bytes: u64,
}

/// A failed export or extraction.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The input is damaged, or is not a tar archive.
    #[error("it is not a complete, uncompressed tar archive: {0}")]
    Malformed(String),
    /// An entry that a volume or an archive cannot have.
    #[error("{path:?} {reason}")]
    Refused {
        /// Relative to the volume.
        path: PathBuf,
        /// A predicate, such as "is outside the volume".
        reason: &'static str,
    },
    /// A file could not be read or written.
    #[error("cannot copy {path:?}: {cause}")]
    Io {
        /// Relative to the volume.
        path: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
}

impl Error {
    fn refused(path: &Path, reason: &'static str) -> Self {
        let path = path.to_owned();
        Self::Refused { path, reason }
    }

    fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::Io {
            path: path.to_owned(),
            cause,
        }
    }
}

/// `None` for a file that does not exist, or no longer does.
fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
