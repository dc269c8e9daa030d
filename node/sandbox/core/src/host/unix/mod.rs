//! File operations of Unix that WASI lacks. These modules block, and know no guest; [`super::unix_calls`] connects them.

pub(crate) mod directory_locks;
pub(crate) mod locks;
pub(super) mod metadata;
mod ranges;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use wasmtime_wasi::OpenMode;

/// What can use the files of a mount.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub enum Sharing {
    /// One container. If the mount is read-only, its files may be those of an image that other namespaces run too.
    #[default]
    Container,
    /// The pods of this node. Until the token is cancelled, some still run in the node's previous process.
    Pods(Option<CancellationToken>),
    /// Any program.
    Machine,
}

/// A descriptor of a guest.
#[derive(Clone)]
pub(super) struct Open {
    pub(super) file: Arc<File>,
    pub(super) access: OpenMode,
    /// Its mount is read-only.
    pub(super) is_read_only: bool,
    /// It is the directory of a mount, which all sandboxes of a container share.
    pub(super) is_mount: bool,
    pub(super) sharing: Sharing,
}

impl Open {
    /// Resolves paths without leaving the directory.
    fn directory(&self) -> io::Result<cap_std::fs::Dir> {
        self.file.try_clone().map(cap_std::fs::Dir::from_std_file)
    }
}

/// A device and an inode.
type FileId = (u64, u64);

fn identify(file: &File) -> io::Result<FileId> {
    file.metadata().map(|found| (found.dev(), found.ino()))
}
