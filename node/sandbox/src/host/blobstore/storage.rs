//! Containers as directories and objects as files. Every function blocks.
//!
//! The guest may be able to write to the same directory, so all paths are resolved below an open handle of it.

use crate::host::mount::HostDir;
use cap_std::fs::{Dir, Metadata, OpenOptions, OpenOptionsExt};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use rustix::fs::OFlags;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Values and listings that a container's guests may have open. Each holds a file descriptor; the next one fails.
const OPEN_MAX: usize = 256;
/// The longest file name of common file systems.
const NAME_BYTES_MAX: usize = 255;
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b'/');
/// Holds unfinished objects. No encoded name starts with a dot.
const UPLOADS: &str = ".uploads";
/// An upload that has not changed for this long was left by a node that crashed. Other pods may share the volume.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// The storage behind `wasi:blobstore`.
pub struct Blobstore {
    volume: HostDir,
    path: PathBuf,
    read_only: bool,
    open: Arc<Semaphore>,
    cleaned: Once,
}

/// Encodes a container's or an object's name, which may be any text, as one file name.
pub(super) fn file_name(name: &str) -> io::Result<PathBuf> {
    let mut encoded: String = utf8_percent_encode(name, ESCAPED).collect();
    if encoded.starts_with('.') {
        encoded.replace_range(..1, "%2E");
    }
    if encoded.is_empty() || encoded.len() > NAME_BYTES_MAX {
        return Err(io::Error::other(format!(
            "a name must have 1 to {NAME_BYTES_MAX} bytes when percent-encoded"
        )));
    }
    Ok(encoded.into())
}

pub(super) fn object_path(container: &str, object: &str) -> io::Result<PathBuf> {
    Ok(file_name(container)?.join(file_name(object)?))
}

/// Seconds since the Unix epoch.
pub(super) fn created_at(metadata: &Metadata) -> u64 {
    let time = metadata.created().or_else(|_| metadata.modified()).ok();
    let age = time.and_then(|time| time.into_std().duration_since(UNIX_EPOCH).ok());
    age.map_or(0, |age| age.as_secs())
}

fn sync_parent(root: &Dir, path: &Path) -> io::Result<()> {
    root.open(path.with_file_name("."))?.sync_all()
}

/// Turns "not found" into `None`.
pub(super) fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Blobstore {
    /// A store at the relative `path` in `volume`. The directory is created by the first write.
    pub fn new(volume: HostDir, path: impl AsRef<Path>, read_only: bool) -> Self {
        Self {
            volume,
            path: Path::new(".").join(path),
            read_only,
            open: Arc::new(Semaphore::new(OPEN_MAX)),
            cleaned: Once::new(),
        }
    }

    fn volume(&self) -> io::Result<Dir> {
        Dir::open_ambient_dir(self.volume.ready()?, cap_std::ambient_authority())
    }

    fn root(&self) -> io::Result<Dir> {
        self.volume()?.open_dir(&self.path)
    }

    fn writable_root(&self) -> io::Result<Dir> {
        if self.read_only {
            return Err(ErrorKind::ReadOnlyFilesystem.into());
        }
        self.volume()?.create_dir_all(self.path.join(UPLOADS))?;
        self.root()
    }

    pub(super) fn permit(&self) -> io::Result<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.open).try_acquire_owned();
        permit.map_err(|_| io::Error::other(format!("more than {OPEN_MAX} values are open")))
    }

    pub(super) fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.root()?.metadata(path)
    }

    /// Succeeds if the container exists already: concurrent requests check and then create it.
    pub(super) fn create_container(&self, name: &str) -> io::Result<()> {
        let (path, root) = (file_name(name)?, self.writable_root()?);
        root.create_dir_all(&path)?;
        sync_parent(&root, &path)
    }

    pub(super) fn delete_container(&self, name: &str) -> io::Result<()> {
        let (path, root) = (file_name(name)?, self.writable_root()?);
        optional(root.remove_dir_all(&path))?;
        sync_parent(&root, &path)
    }

    pub(super) fn list(
        &self,
        container: &str,
    ) -> io::Result<impl Iterator<Item = io::Result<String>> + use<>> {
        let entries = self.root()?.read_dir(file_name(container)?)?;
        Ok(entries.map(|entry| {
            let name = entry?.file_name();
            Ok(percent_decode_str(&name.to_string_lossy())
                .decode_utf8_lossy()
                .into_owned())
        }))
    }

    pub(super) fn open(&self, path: &Path) -> io::Result<File> {
        let mut options = OpenOptions::new();
        // Opening a FIFO in a hostPath volume would block the thread.
        options
            .read(true)
            .custom_flags(OFlags::NONBLOCK.bits().cast_signed());
        Ok(self.root()?.open_with(path, &options)?.into_std())
    }

    pub(super) fn delete(
        &self,
        container: &str,
        objects: impl Iterator<Item = io::Result<String>>,
    ) -> io::Result<()> {
        let container = self.writable_root()?.open_dir(file_name(container)?)?;
        for object in objects {
            optional(container.remove_file(file_name(&object?)?))?;
        }
        container.open(".")?.sync_all()
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let root = self.writable_root()?;
        root.rename(from, &root, to)?;
        sync_parent(&root, to)
    }

    pub(super) fn copy(self: &Arc<Self>, from: &Path, to: &Path) -> io::Result<()> {
        let mut source = self.open(from)?;
        let (upload, mut file) = self.upload()?;
        io::copy(&mut source, &mut file)?;
        upload.commit(to)
    }

    /// Begins a new object.
    pub(super) fn upload(self: &Arc<Self>) -> io::Result<(Upload, File)> {
        let root = self.writable_root()?;
        self.cleaned.call_once(|| remove_abandoned(&root));
        let path = Path::new(UPLOADS).join(format!("{:032x}", rand::random::<u128>()));
        let file = root.open_with(&path, OpenOptions::new().write(true).create_new(true))?;
        Ok((
            Upload {
                store: Arc::clone(self),
                path,
            },
            file.into_std(),
        ))
    }
}

fn remove_abandoned(root: &Dir) {
    for entry in root.read_dir(UPLOADS).into_iter().flatten().flatten() {
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        if modified.is_ok_and(|time| {
            time.into_std()
                .elapsed()
                .is_ok_and(|age| age > ABANDONED_AFTER)
        }) {
            // The next container tries again.
            let _ = entry.remove_file();
        }
    }
}

/// An unfinished object. It is removed unless it is committed.
pub(super) struct Upload {
    store: Arc<Blobstore>,
    pub(super) path: PathBuf,
}

impl Upload {
    /// Replaces the object atomically and durably.
    pub(super) fn commit(self, to: &Path) -> io::Result<()> {
        self.store.open(&self.path)?.sync_all()?;
        self.store.rename(&self.path, to)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        // After a commit there is no such file.
        let _ = self
            .store
            .root()
            .and_then(|root| root.remove_file(&self.path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_is_one_file_and_links_do_not_leave_the_volume() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = Arc::new(Blobstore::new(dir.path().into(), "", false));
        for name in [
            "..",
            ".",
            "../x",
            "/a/b",
            "%2F",
            "\0",
            ".uploads",
            "größe 1.txt",
        ] {
            store.create_container(name).unwrap();
            let (upload, _) = store.upload().unwrap();
            upload.commit(&object_path(name, name).unwrap()).unwrap();
            let listed: Vec<_> = store.list(name).unwrap().map(Result::unwrap).collect();
            assert_eq!(listed, [name]);
        }
        assert!(file_name("").is_err() && file_name(&"/".repeat(86)).is_err());

        std::os::unix::fs::symlink(outside.path(), dir.path().join("link")).unwrap();
        let (upload, _) = store.upload().unwrap();
        assert!(upload.commit(Path::new("link/object")).is_err());
        for empty in [outside.path(), &dir.path().join(UPLOADS)] {
            assert_eq!(empty.read_dir().unwrap().count(), 0);
        }

        let read_only = Blobstore::new(dir.path().into(), "", true);
        assert!(read_only.delete_container("..").is_err());
        assert_eq!(read_only.list("..").unwrap().count(), 1);
    }
}
