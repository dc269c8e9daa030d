//! Containers as directories and objects as files.
//!
//! The guest may be able to write to the same directory, so all paths are resolved below an open handle of it.

use super::storage::{BlobContent, BlobInfo, BlobName, BlobStorage, BlobUpload};
use crate::host::mount::HostDir;
use crate::host::space::{Growth, Metered};
use async_trait::async_trait;
use bytes::Bytes;
use cap_std::fs::{Dir, Metadata, OpenOptions, OpenOptionsExt};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use rustix::fs::OFlags;
use std::fs::File;
use std::io::{self, ErrorKind, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use std::time::{Duration, UNIX_EPOCH};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Names that a listing reads ahead.
const NAMES_AT_ONCE: usize = 256;
/// The longest file name of common file systems.
const NAME_BYTES_MAX: usize = 255;
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b'/');
/// Holds unfinished objects. No encoded name starts with a dot.
const UPLOADS: &str = ".uploads";
/// An upload that has not changed for this long was left by a node that crashed. Other pods may share the volume.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// A [`Directory`] whose operations run on threads that may block.
pub(super) struct Volume(Arc<Directory>);

/// Every method blocks.
struct Directory {
    volume: HostDir,
    path: PathBuf,
    read_only: bool,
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

fn object_path(name: &BlobName) -> io::Result<PathBuf> {
    Ok(file_name(&name.container)?.join(file_name(&name.object)?))
}

/// Seconds since the Unix epoch.
fn created_at(metadata: &Metadata) -> u64 {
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

async fn blocking<T: Send + 'static>(
    operation: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    // Boxed, so that tokio's task code is generated for each result type and not for each operation.
    let task: Box<dyn FnOnce() -> io::Result<T> + Send> = Box::new(operation);
    tokio::task::spawn_blocking(task).await?
}

impl Volume {
    pub(super) fn new(volume: HostDir, path: &Path, read_only: bool) -> Self {
        Self(Arc::new(Directory {
            volume,
            path: Path::new(".").join(path),
            read_only,
            cleaned: Once::new(),
        }))
    }

    async fn run<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&Arc<Directory>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let directory = Arc::clone(&self.0);
        blocking(move || operation(&directory)).await
    }
}

#[async_trait]
impl BlobStorage for Volume {
    fn buffer_bytes(&self) -> u64 {
        0
    }

    async fn create_container(&self, name: String) -> io::Result<()> {
        self.run(move |dir| dir.create_container(&name)).await
    }

    async fn container_created_at(&self, name: String) -> io::Result<u64> {
        let path = file_name(&name)?;
        Ok(created_at(&self.run(move |dir| dir.metadata(&path)).await?))
    }

    async fn delete_container(&self, name: String) -> io::Result<()> {
        self.run(move |dir| dir.delete_container(&name)).await
    }

    async fn clear(&self, container: String) -> io::Result<()> {
        self.run(move |dir| dir.delete(&container, dir.list(&container)?))
            .await
    }

    async fn list(&self, container: String) -> io::Result<BoxStream<'static, io::Result<String>>> {
        let names = self.run(move |dir| dir.list(&container)).await?;
        let pages = stream::try_unfold(names.fuse(), |mut names| {
            blocking(move || {
                let page: Vec<_> = names.by_ref().take(NAMES_AT_ONCE).collect();
                Ok((!page.is_empty()).then_some((stream::iter(page), names)))
            })
        });
        Ok(pages.try_flatten().boxed())
    }

    async fn info(&self, name: BlobName) -> io::Result<BlobInfo> {
        let path = object_path(&name)?;
        let metadata = self.run(move |dir| dir.metadata(&path)).await?;
        Ok(BlobInfo {
            created_at: created_at(&metadata),
            size: metadata.len(),
        })
    }

    async fn read(&self, name: BlobName, range: Range<u64>) -> io::Result<BlobContent> {
        self.run(move |dir| {
            let mut file = dir.open(&object_path(&name)?)?;
            let end = range.end.min(file.metadata()?.len());
            let size = end - file.seek(SeekFrom::Start(range.start.min(end)))?;
            let bytes = Box::pin(tokio::fs::File::from_std(file).take(size));
            Ok(BlobContent { size, bytes })
        })
        .await
    }

    async fn upload(&self) -> io::Result<Box<dyn BlobUpload>> {
        let (upload, file) = self.run(Directory::upload).await?;
        let file = file.into();
        Ok(Box::new(OpenUpload { upload, file }))
    }

    async fn delete(&self, container: String, objects: Vec<String>) -> io::Result<()> {
        self.run(move |dir| dir.delete(&container, objects.into_iter().map(Ok)))
            .await
    }

    async fn copy(&self, from: BlobName, to: BlobName) -> io::Result<()> {
        self.run(move |dir| dir.copy(&object_path(&from)?, &object_path(&to)?))
            .await
    }

    async fn rename(&self, from: BlobName, to: BlobName) -> io::Result<()> {
        self.run(move |dir| dir.rename(&object_path(&from)?, &object_path(&to)?))
            .await
    }
}

struct OpenUpload {
    upload: Upload,
    file: tokio::fs::File,
}

#[async_trait]
impl BlobUpload for OpenUpload {
    async fn write(&mut self, bytes: Bytes) -> io::Result<()> {
        let _reserved = match self.upload.store.volume.space() {
            Some(space) => Some(space.reserve(Growth::new(bytes.len() as u64, 0)).await?),
            None => None,
        };
        self.file.write_all(&bytes).await?;
        self.file.flush().await
    }

    async fn finish(self: Box<Self>, name: BlobName, copies: Vec<BlobName>) -> io::Result<()> {
        let upload = self.upload;
        blocking(move || {
            for copy in &copies {
                upload.store.copy(&upload.path, &object_path(copy)?)?;
            }
            upload.commit(&object_path(&name)?)
        })
        .await
    }
}

impl Directory {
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
        let uploads = self.path.join(UPLOADS);
        let _reserved = self.volume.reserve_path(&uploads)?;
        self.volume()?.create_dir_all(uploads)?;
        self.root()
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.root()?.metadata(path)
    }

    fn create_container(&self, name: &str) -> io::Result<()> {
        let (path, root) = (file_name(name)?, self.writable_root()?);
        let _reserved = self.volume.reserve_path(&self.path.join(&path))?;
        root.create_dir_all(&path)?;
        sync_parent(&root, &path)
    }

    fn delete_container(&self, name: &str) -> io::Result<()> {
        let (path, root) = (file_name(name)?, self.writable_root()?);
        optional(root.remove_dir_all(&path))?;
        sync_parent(&root, &path)
    }

    fn list(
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

    fn open(&self, path: &Path) -> io::Result<File> {
        let mut options = OpenOptions::new();
        // Opening a FIFO in a hostPath volume would block the thread.
        options
            .read(true)
            .custom_flags(OFlags::NONBLOCK.bits().cast_signed());
        Ok(self.root()?.open_with(path, &options)?.into_std())
    }

    fn delete(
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

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let root = self.writable_root()?;
        root.rename(from, &root, to)?;
        sync_parent(&root, to)
    }

    fn copy(self: &Arc<Self>, from: &Path, to: &Path) -> io::Result<()> {
        let mut source = Metered::file(self.open(from)?, self.volume.space());
        let (upload, mut file) = self.upload()?;
        io::copy(&mut source, &mut file)?;
        upload.commit(to)
    }

    /// Begins a new object.
    fn upload(self: &Arc<Self>) -> io::Result<(Upload, File)> {
        let root = self.writable_root()?;
        self.cleaned.call_once(|| remove_abandoned(&root));
        let path = Path::new(UPLOADS).join(format!("{:032x}", rand::random::<u128>()));
        let _reserved = self.volume.reserve_path(&self.path.join(&path))?;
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
struct Upload {
    store: Arc<Directory>,
    path: PathBuf,
}

impl Upload {
    /// Replaces the object atomically and durably.
    fn commit(self, to: &Path) -> io::Result<()> {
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
        let store = Volume::new(dir.path().into(), Path::new(""), false).0;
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
            let file = file_name(name).unwrap();
            upload.commit(&file.join(&file)).unwrap();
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

        let read_only = Volume::new(dir.path().into(), Path::new(""), true).0;
        assert!(read_only.delete_container("..").is_err());
        assert_eq!(read_only.list("..").unwrap().count(), 1);
    }
}
