//! Finds and replicates blobs across this server and its peers.

mod arrival;
mod search;
mod spread;

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};

pub(super) use arrival::Incoming;
pub(super) use search::{Missing, SearchLimit};
pub(super) use spread::TooFew;

use super::Limits;
use super::blobs::Blobs;
use super::peers::{PeerError, RegistryPeers};
use super::uploads::Uploads;
use crate::Digest;
use arrival::Arrival;

/// Concurrent transfers from other servers: enough to fill a disk's queue, few enough that each is
/// fast. A further one waits up to the client idle timeout, then fails and is retried.
const TRANSFERS_MAX: usize = 8;

/// The local blobs, and access to those of the peers.
pub(super) struct Copies {
    pub(super) blobs: Blobs,
    pub(super) uploads: Uploads,
    pub(super) limits: Limits,
    pub(super) peers: Arc<dyn RegistryPeers>,
    /// The blobs that the index referred to when it was last read. If one is not found, a server
    /// that has it is down.
    referenced: RwLock<Arc<HashSet<Digest>>>,
    /// Running fetches, so that a blob is not fetched twice concurrently.
    arriving: Mutex<HashMap<Digest, watch::Receiver<Arrival>>>,
    transfers: Semaphore,
}

impl Copies {
    pub(super) fn new(
        blobs: Blobs,
        uploads: Uploads,
        limits: Limits,
        peers: Arc<dyn RegistryPeers>,
    ) -> Self {
        Self {
            blobs,
            uploads,
            limits,
            peers,
            referenced: RwLock::default(),
            arriving: Mutex::default(),
            transfers: Semaphore::new(TRANSFERS_MAX),
        }
    }

    /// Stores bytes on this server.
    pub(super) async fn store(&self, digest: Digest, bytes: &[u8]) -> io::Result<()> {
        if self.blobs.keep(&digest).await?.is_some() {
            return Ok(());
        }
        let mut upload = self.uploads.scratch().await?;
        upload.write(bytes).await?;
        let (file, found) = upload.finish(digest.algorithm()).await?;
        debug_assert_eq!(found, digest, "the caller computed it");
        self.blobs.adopt(file, found).await
    }

    /// The size of a blob on any server. This restarts the blob's grace period there.
    pub(super) async fn size(&self, digest: Digest, effort: SearchLimit) -> Result<u64, Missing> {
        match self.blobs.keep(&digest).await? {
            Some(size) => Ok(size),
            None => Ok(self.search(digest, effort).next().await?.size),
        }
    }

    /// Notes what the index refers to.
    pub(super) fn refer(&self, referenced: Arc<HashSet<Digest>>) {
        *self
            .referenced
            .write()
            .unwrap_or_else(PoisonError::into_inner) = referenced;
    }

    /// Starts the repair of a blob that was found missing. Nothing else signals a file that was deleted from outside.
    pub(super) fn note_missing(&self, digest: &Digest) {
        if self.referenced().contains(digest) {
            self.blobs.dropped.notify_one();
        }
    }

    /// What the index referred to when it was last read.
    pub(super) fn referenced(&self) -> Arc<HashSet<Digest>> {
        let referenced = self.referenced.read();
        referenced.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The timeout of a whole transfer: twice the peer timeout, plus a second per MiB.
    fn transfer_max(&self, bytes: u64) -> Duration {
        self.limits.sibling_idle * 2 + Duration::from_secs(bytes >> 20)
    }
}

/// Awaits another server's response, with a timeout.
pub(super) async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    tokio::time::timeout(limit, request)
        .await
        .unwrap_or_else(|_| Err(PeerError::new(format!("no response within {limit:?}"))))
}

/// How many of `servers` have to have a blob.
fn majority(servers: usize) -> usize {
    servers / 2 + 1
}
