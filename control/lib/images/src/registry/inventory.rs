//! Which servers have which blobs, for the cluster's health and the removal of a server.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::Registry;
use super::copies::within;
use super::error::index_sentence;
use crate::Digest;

/// How long an inventory waits for the index, which needs a quorum.
const INDEX_WAIT: Duration = Duration::from_millis(300);
/// Requests for a blob that another server is still verifying.
const VERIFY_ATTEMPTS: usize = 24;

/// The blobs of one server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inventory {
    /// The number of blobs and manifests that images refer to.
    pub referenced: usize,
    /// Those that the server lacks, in order.
    pub missing: Vec<Digest>,
    /// False if the index did not respond, so that its last known state was used.
    pub is_current: bool,
}

impl Registry {
    /// Compares this server's files with the index, without reading them. A damaged blob is missing once a read or the
    /// scrub has found it.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub async fn inventory(&self) -> io::Result<Inventory> {
        let copies = &self.inner.copies;
        let (referenced, is_current) = match timeout(INDEX_WAIT, self.referenced()).await {
            Ok(Ok(referenced)) => (Arc::new(referenced), true),
            _ => (copies.referenced(), false),
        };
        let missing = copies.blobs.missing(referenced.clone()).await?;
        missing
            .iter()
            .for_each(|digest| copies.note_missing(digest));
        Ok(Inventory {
            referenced: referenced.len(),
            missing,
            is_current,
        })
    }

    /// Every blob and manifest that the index refers to.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub async fn referenced(&self) -> io::Result<HashSet<Digest>> {
        let references = self.inner.index.references().await;
        references.map_err(|e| io::Error::other(index_sentence(&e)))
    }

    /// A phrase for the images that contain any of `blobs`, such as "the images a:v1, b:v2 and 3 more". Never waits.
    pub fn describe_images(&self, blobs: &[Digest]) -> String {
        self.inner.index.describe_images(blobs)
    }

    /// Has `peer`, or this server, verify its copy of a blob. Returns the size of an intact one. The server then
    /// replaces a damaged or missing one by itself.
    ///
    /// # Errors
    /// When the server does not respond, or cannot read its disk.
    pub async fn verify_copy(&self, peer: Option<&str>, digest: Digest) -> io::Result<Option<u64>> {
        let copies = &self.inner.copies;
        let Some(peer) = peer else {
            let size = copies.blobs.keep(&digest).await?;
            if size.is_none() {
                copies.note_missing(&digest);
            }
            return Ok(size);
        };
        let limit = copies.limits.sibling_idle;
        for _ in 0..VERIFY_ATTEMPTS {
            let began = Instant::now();
            let size = within(limit, copies.peers.has(peer, digest)).await;
            let size = size.map_err(io::Error::other)?;
            if size.is_none() || began.elapsed() < copies.limits.verification_wait() {
                return Ok(size);
            }
        }
        Err(io::Error::other(format!("it is still verifying {digest}")))
    }
}
