//! What `wasi:blobstore` needs from its storage, and the limits that apply to every storage.

use super::directory::Volume;
use crate::host::mount::HostDir;
use async_trait::async_trait;
use bytes::Bytes;
use euston_shares::{Permit, Pool, Tenant};
use futures::stream::BoxStream;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::LazyLock;
use tokio::io::AsyncRead;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Values and listings that a container's guests may have open. Each holds a file descriptor or a buffer; the next one fails.
const OPEN_MAX: usize = 256;

/// The file descriptors of all stores on volumes.
static DESCRIPTORS: LazyLock<Pool> =
    LazyLock::new(|| Pool::new(euston_platform::descriptors::limit() / 16));

pub(super) type OpenPermit = (OwnedSemaphorePermit, Option<Permit>);

/// An object's container and name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobName {
    /// The container.
    pub container: String,
    /// The object.
    pub object: String,
}

/// An object's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobInfo {
    /// Seconds since the Unix epoch.
    pub created_at: u64,
    /// In bytes.
    pub size: u64,
}

/// A range of an object.
pub struct BlobContent {
    /// The length of the range.
    pub size: u64,
    /// Its bytes, all of one version of the object.
    pub bytes: Pin<Box<dyn AsyncRead + Send>>,
}

/// Containers of objects. A write is durable when it returns. Names have 1 to 255 bytes. A missing container or object is
/// [`io::ErrorKind::NotFound`], unless a method says otherwise; guests see the text of other errors.
#[async_trait]
pub trait BlobStorage: Send + Sync + 'static {
    /// The most memory that one transfer buffers. It is charged to the guest, unless the transfer is small.
    fn buffer_bytes(&self) -> u64;

    /// Succeeds if the container exists already: concurrent requests check and then create it.
    async fn create_container(&self, name: String) -> io::Result<()>;

    /// When the container was created, in seconds since the Unix epoch.
    async fn container_created_at(&self, name: String) -> io::Result<u64>;

    /// Deletes a container with its objects. Succeeds if there is none.
    async fn delete_container(&self, name: String) -> io::Result<()>;

    /// Deletes a container's objects.
    async fn clear(&self, container: String) -> io::Result<()>;

    /// The names of a container's objects, in any order.
    async fn list(&self, container: String) -> io::Result<BoxStream<'static, io::Result<String>>>;

    /// An object's metadata.
    async fn info(&self, name: BlobName) -> io::Result<BlobInfo>;

    /// Opens the part of `range` that is within the object.
    async fn read(&self, name: BlobName, range: Range<u64>) -> io::Result<BlobContent>;

    /// Begins a new object.
    async fn upload(&self) -> io::Result<Box<dyn BlobUpload>>;

    /// Skips the objects that do not exist.
    async fn delete(&self, container: String, objects: Vec<String>) -> io::Result<()>;

    /// Replaces `to` atomically.
    async fn copy(&self, from: BlobName, to: BlobName) -> io::Result<()>;

    /// Replaces `to` atomically.
    async fn rename(&self, from: BlobName, to: BlobName) -> io::Result<()>;
}

/// An unfinished object. Dropping it discards what was written.
#[async_trait]
pub trait BlobUpload: Send {
    /// Appends bytes. After an error, the upload can only be dropped.
    async fn write(&mut self, bytes: Bytes) -> io::Result<()>;

    /// Stores the content as `name` and as each of `copies`. Each object is replaced atomically.
    async fn finish(self: Box<Self>, name: BlobName, copies: Vec<BlobName>) -> io::Result<()>;
}

/// A container's `wasi:blobstore`.
pub struct Blobstore {
    pub(super) storage: Box<dyn BlobStorage>,
    open: Arc<Semaphore>,
    /// For its share of [`DESCRIPTORS`].
    tenant: Option<Tenant>,
}

impl Blobstore {
    /// A store at the relative `path` in `volume`. The directory is created by the first write.
    pub fn new(volume: HostDir, path: impl AsRef<Path>, read_only: bool) -> Self {
        Self::with_storage(Volume::new(volume, path.as_ref(), read_only))
    }

    /// A store on other storage than a directory.
    pub fn with_storage(storage: impl BlobStorage) -> Self {
        Self {
            storage: Box::new(storage),
            open: Arc::new(Semaphore::new(OPEN_MAX)),
            tenant: None,
        }
    }

    /// Counts its open files against a tenant's share of the node's.
    #[doc(hidden)]
    #[must_use]
    pub fn for_tenant(self, tenant: Tenant) -> Self {
        Self {
            tenant: Some(tenant),
            ..self
        }
    }

    /// Its storage, without the checks and limits that apply to guests.
    pub fn storage(&self) -> &dyn BlobStorage {
        &*self.storage
    }

    pub(super) fn permit(&self) -> io::Result<OpenPermit> {
        let permit = Arc::clone(&self.open).try_acquire_owned();
        let permit = permit
            .map_err(|_| io::Error::other(format!("more than {OPEN_MAX} values are open")))?;
        let refused = || io::Error::other("the namespace has too many values open on this node");
        let shared = self
            .tenant
            .as_ref()
            .map(|tenant| DESCRIPTORS.try_acquire(tenant, 1).ok_or_else(refused));
        Ok((permit, shared.transpose()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stores_of_a_namespace_leave_descriptors_to_others() {
        let open = |name| {
            Blobstore::new("/unused".into(), "", true)
                .for_tenant(Tenant::namespace(name))
                .permit()
        };
        let _held =
            DESCRIPTORS.try_acquire(&Tenant::namespace("greedy"), DESCRIPTORS.free() * 7 / 8);
        assert!(open("greedy").is_err() && open("quiet").is_ok());
    }
}
