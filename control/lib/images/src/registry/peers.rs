//! The registry's interface to the other servers of a cluster.

use async_trait::async_trait;
use axum::body::Body;
use bytes::Bytes;
use futures::stream::BoxStream;
use http::{Request, Response};

use crate::Digest;

/// The content of a blob as it arrives.
pub type BlobStream = BoxStream<'static, Result<Bytes, PeerError>>;

/// Why a request to another server failed. Its message completes the sentence "server X: ...".
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct PeerError(String);

impl PeerError {
    /// An error with the given message.
    pub fn new(why: impl Into<String>) -> Self {
        Self(why.into())
    }
}

/// The other servers. They are assumed not to be malicious, but the data they send is verified.
///
/// Implementations need no timeouts; the registry applies them.
#[async_trait]
pub trait RegistryPeers: Send + Sync + 'static {
    /// Every other server of the cluster, whether it is running or not. A blob counts as safe when
    /// more than half of these and this one have it, so leaving one out weakens that promise.
    fn list(&self) -> Vec<String>;

    /// The size of a blob, if the server has it. This restarts the blob's grace period there.
    ///
    /// # Errors
    /// When the server did not respond.
    async fn has(&self, peer: &str, digest: Digest) -> Result<Option<u64>, PeerError>;

    /// Fetches a blob and its size; `None` if the server does not have it.
    ///
    /// # Errors
    /// When the server did not respond; in the stream, when the transfer was interrupted.
    async fn fetch(
        &self,
        peer: &str,
        digest: Digest,
    ) -> Result<Option<(u64, BlobStream)>, PeerError>;

    /// Sends the server a blob of `size` bytes. It is durable there when this returns.
    ///
    /// # Errors
    /// When the server did not store it.
    async fn offer(
        &self,
        peer: &str,
        digest: Digest,
        size: u64,
        content: BlobStream,
    ) -> Result<(), PeerError>;

    /// Sends a request, whose URI is a path, to the server's [`peer_router`](super::Registry::peer_router).
    /// Without it, an upload must continue on the server where it began.
    ///
    /// # Errors
    /// When the server did not respond.
    async fn send(&self, peer: &str, _request: Request<Body>) -> Result<Response<Body>, PeerError> {
        let why = format!("requests cannot be sent to {peer}");
        Err(PeerError::new(why))
    }
}

/// The empty set of peers of a single server.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoPeers;

#[async_trait]
impl RegistryPeers for NoPeers {
    fn list(&self) -> Vec<String> {
        Vec::new()
    }

    async fn has(&self, _: &str, _: Digest) -> Result<Option<u64>, PeerError> {
        Ok(None)
    }

    async fn fetch(&self, _: &str, _: Digest) -> Result<Option<(u64, BlobStream)>, PeerError> {
        Ok(None)
    }

    async fn offer(&self, peer: &str, _: Digest, _: u64, _: BlobStream) -> Result<(), PeerError> {
        Err(PeerError::new(format!("there is no server {peer}")))
    }
}
