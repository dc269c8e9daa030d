//! A new file that gets its name only when it is complete.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use tempfile::NamedTempFile;

/// Only its owner can read it. It is removed when it is dropped before [`PartialFile::persist`].
pub(crate) struct PartialFile {
    file: NamedTempFile,
    target: PathBuf,
}

impl PartialFile {
    /// Creates it beside `target`, and opens it for writing.
    ///
    /// # Errors
    /// If `target` exists, or its directory cannot be written.
    pub(crate) fn create(target: &Path) -> anyhow::Result<(Self, tokio::fs::File)> {
        ensure!(!target.exists(), "it exists; choose another name");
        let target = std::path::absolute(target)?;
        let file = tempfile::Builder::new()
            .prefix(".euston-partial-")
            .tempfile_in(target.parent().unwrap_or(&target))?;
        let writer = tokio::fs::File::from_std(file.reopen()?);
        Ok((Self { file, target }, writer))
    }

    /// Its temporary path.
    pub(crate) fn path(&self) -> &Path {
        self.file.path()
    }

    /// Gives it its name durably. The caller has synced its content.
    pub(crate) fn persist(self) -> anyhow::Result<()> {
        let Self { file, target } = self;
        file.persist_noclobber(&target)?;
        Ok(File::open(target.parent().unwrap_or(&target))?.sync_all()?)
    }
}
