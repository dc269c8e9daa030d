//! Why a layer cannot be unpacked.

use std::io;
use std::path::Path;

use crate::layout::LayoutError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum UnpackError {
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// The layer is truncated or is not an archive.
    #[error("its layer cannot be unpacked: {0}")]
    Read(io::Error),
    /// The content breaks a rule of its format, or a limit.
    #[error("{0}")]
    Invalid(String),
    #[error("its files cannot be written: {0}")]
    Write(io::Error),
}

impl UnpackError {
    /// An error about one entry. The path is shortened, since the message goes into pod status.
    pub(crate) fn entry(path: &Path, problem: impl std::fmt::Display) -> Self {
        let path: String = path.to_string_lossy().chars().take(200).collect();
        Self::Invalid(format!("its file {path:?} {problem}"))
    }
}
