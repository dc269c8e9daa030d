//! The permission bits in archives are those that guests see.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use cap_std::fs::{Dir, Metadata, MetadataExt, OpenOptions, OpenOptionsExt};
use euston_platform::modes;

/// The mode that guests see for an entry with this metadata.
pub fn visible_mode(dir: &Dir, path: impl AsRef<Path>, found: &Metadata) -> u32 {
    let mut options = OpenOptions::new();
    options.read(true).custom_flags(modes::OPEN_FLAGS);
    match dir.open_with(path, &options) {
        Ok(file) if !found.is_symlink() => modes::visible(&file.into_std(), found.mode()),
        _ => found.mode(),
    }
}

/// Also sets the real bits, for a file system without extended attributes.
pub(crate) fn restore(file: &File, mode: u32, is_directory: bool) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(modes::safe(
        0o777,
        mode,
        is_directory,
    )))?;
    modes::set(file, mode)
}
