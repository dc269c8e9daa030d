//! Puts the files of an unpacked image into a container's root directory.
//!
//! A read-only root gets hard links. A writable root gets copies, which share their blocks with the
//! image on file systems that support reflinks.

use super::tree;
use cap_std::fs::Dir;
use euston_sandbox::HostDir;
use std::any::Any;
use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

/// Beside a root: how many of its bytes came from the image.
const BASELINE: &str = "root.image-bytes";

/// The file system of an image.
pub(crate) struct ImageFiles(HostDir);

impl ImageFiles {
    /// `lease` protects the directory from garbage collection.
    pub(crate) fn new(dir: PathBuf, lease: impl Any + Send + Sync) -> Self {
        Self(HostDir::kept(dir, lease))
    }

    /// Whether the image has a file, directory or link at this absolute path.
    pub(crate) fn contains(&self, path: &str) -> bool {
        let root = Dir::open_ambient_dir(self.0.path(), cap_std::ambient_authority());
        root.is_ok_and(|root| root.symlink_metadata(path.trim_start_matches('/')).is_ok())
    }

    pub(super) fn size(&self) -> io::Result<tree::Size> {
        tree::size(self.0.path())
    }

    /// Fills the empty directory `root`, which no guest can access yet. `bytes` is from [`Self::size`].
    pub(super) fn populate(&self, root: &Path, bytes: u64, read_only: bool) -> io::Result<()> {
        fs::write(root.with_file_name(BASELINE), bytes.to_string())?;
        // Hard links within the image stay hard links.
        let mut copies: HashMap<u64, PathBuf> = HashMap::new();
        let mut pending = vec![(self.0.path().to_owned(), root.to_owned())];
        while let Some((from, to)) = pending.pop() {
            for entry in fs::read_dir(from)? {
                let entry = entry?;
                let (from, to) = (entry.path(), to.join(entry.file_name()));
                let metadata = entry.metadata()?;
                if metadata.is_dir() {
                    fs::create_dir(&to)?;
                    pending.push((from, to));
                } else if metadata.is_symlink() {
                    symlink(fs::read_link(from)?, to)?;
                } else if let Some(copy) = copies.get(&metadata.ino()) {
                    fs::hard_link(copy, to)?;
                } else if !read_only || fs::hard_link(&from, &to).is_err() {
                    let mut copy = File::create_new(&to)?;
                    // This uses copy_file_range, which makes a reflink where it can.
                    io::copy(&mut File::open(from)?, &mut copy)?;
                    copy.set_modified(metadata.modified()?)?;
                    if metadata.nlink() > 1 {
                        copies.insert(metadata.ino(), to);
                    }
                }
            }
        }
        Ok(())
    }
}

/// The bytes in a container's directory that came from its image. As in Kubernetes, they do not
/// count as ephemeral storage.
pub(super) fn baseline(container_dir: &Path) -> u64 {
    let text = fs::read_to_string(container_dir.join(BASELINE));
    text.ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Removes a root directory and its baseline.
pub(super) fn remove(root: &Path) -> io::Result<()> {
    tree::remove(root)?;
    match fs::remove_file(root.with_file_name(BASELINE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
