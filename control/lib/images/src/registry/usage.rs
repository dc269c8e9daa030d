//! What the registry needs to know about the workloads of its cluster.

use std::collections::HashSet;

use async_trait::async_trait;

use crate::Digest;

/// The workloads could not be read. The message says why.
#[derive(Debug, thiserror::Error)]
#[error("cannot determine which images are in use: {0}")]
pub struct UsageError(pub String);

/// The names by which a workload can refer to an image that is being deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageNames {
    /// Its repository.
    pub repository: String,
    /// The tags that are deleted.
    pub tags: Vec<String>,
    /// Its digest, unless only a tag is deleted.
    pub digest: Option<Digest>,
}

/// Finds the images that are in use. Answers cover the whole cluster, whatever the rights of the client, and every
/// write that was acknowledged before the call.
///
/// [`Registry::router`](super::Registry::router) takes an `Arc<dyn Usage>` from the extensions of each request. Without
/// one it refuses to prune, and deletes without warnings.
#[async_trait]
pub trait Usage: Send + Sync + 'static {
    /// Every digest that is in use. It may include others.
    ///
    /// # Errors
    /// When the result would be incomplete.
    async fn digests(&self) -> Result<HashSet<Digest>, UsageError>;

    /// The objects that use an image, as a phrase for the client; `None` if there are none.
    ///
    /// # Errors
    /// When the result would be incomplete.
    async fn users(&self, image: &ImageNames) -> Result<Option<String>, UsageError>;
}
