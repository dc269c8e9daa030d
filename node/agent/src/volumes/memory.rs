//! `emptyDir` with `medium: Memory`: a directory in the machine's shared memory, because mounting a
//! file system needs root. Without shared memory, the volume is on disk.

use super::tree;
use euston_platform::files::shared_memory;
use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

/// The directory for the memory volumes of the pods in `pods`. It differs between agents on one
/// machine, and is stable across restarts.
pub(super) fn root(pods: &Path) -> io::Result<PathBuf> {
    let meta = fs::metadata(pods)?;
    let name = format!("euston-{:x}-{:x}", meta.dev(), meta.ino());
    Ok(shared_memory().ok_or(io::ErrorKind::NotFound)?.join(name))
}

/// The directory of a pod's memory volumes.
pub(crate) fn of_pod(pod_dir: &Path) -> io::Result<PathBuf> {
    let pods = pod_dir.parent().unwrap_or(pod_dir);
    Ok(root(pods)?.join(pod_dir.file_name().unwrap_or_default()))
}

/// Checks the directory's owner and mode, because any user could have created one with this name.
fn is_ours(root: &Path) -> io::Result<()> {
    let meta = fs::symlink_metadata(root)?;
    let private = meta.mode() & 0o077 == 0;
    if meta.is_dir() && private && meta.uid() == rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    let message = format!("{} is not a private directory of this user", root.display());
    Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
}

/// Makes the directory; `None` where there is no shared memory.
pub(super) fn place(pod_dir: &Path, volume: &str) -> io::Result<Option<PathBuf>> {
    if shared_memory().is_none() {
        return Ok(None);
    }
    let dir = of_pod(pod_dir)?.join(volume);
    let made = DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&dir)
        .and_then(|()| is_ours(&root(pod_dir.parent().unwrap_or(pod_dir))?));
    match made {
        Ok(()) => Ok(Some(dir)),
        Err(error) => {
            tracing::warn!(%error, "cannot use shared memory; storing a memory-backed volume on disk");
            Ok(None)
        }
    }
}

/// Removes a pod's memory volumes.
pub(super) fn remove(pod_dir: &Path) -> io::Result<()> {
    match of_pod(pod_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        dir => tree::remove(&dir?),
    }
}

/// Removes the memory volumes of pods that no longer have a directory in `pods`.
pub(crate) fn sweep(pods: &Path) -> io::Result<()> {
    if shared_memory().is_none() {
        return Ok(());
    }
    let root = root(pods)?;
    let names = |dir: &Path| -> io::Result<HashSet<OsString>> {
        let entries = fs::read_dir(dir)?;
        entries.map(|entry| Ok(entry?.file_name())).collect()
    };
    let left = match names(&root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        left => left?,
    };
    for name in left.difference(&names(pods)?) {
        tree::remove(&root.join(name))?;
    }
    Ok(())
}
