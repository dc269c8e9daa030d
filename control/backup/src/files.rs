//! Private files for the parts of an archive.

use std::fs::{DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use anyhow::Context;

/// Creates a new file and its parents, accessible to the owner only.
pub(crate) fn create(path: &Path) -> anyhow::Result<File> {
    let create = || {
        let dir = path.parent().unwrap_or(path);
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)
    };
    create().with_context(|| format!("cannot create {}", path.display()))
}
