//! Reading the registry's content for a backup.

use std::collections::BTreeSet;
use std::io;

use super::Registry;
use super::copies::Missing;
use super::error::index_sentence;
use crate::Digest;

impl Registry {
    /// Every blob and manifest that the index refers to. Those on this server are then kept for
    /// [`Limits::grace`](super::Limits::grace), even if their images are deleted.
    ///
    /// # Errors
    /// When the index or the disk cannot be read.
    pub async fn retain_referenced(&self) -> io::Result<BTreeSet<Digest>> {
        let references = self.inner.index.references().await;
        let references = references.map_err(|e| io::Error::other(index_sentence(&e)))?;
        for digest in &references {
            self.inner.copies.blobs.keep(digest).await?;
        }
        Ok(references.into_iter().collect())
    }

    /// Opens a blob and returns its size. One that this server lacks is first copied from another.
    ///
    /// # Errors
    /// When no reachable server has it.
    pub async fn open_blob(&self, digest: Digest) -> io::Result<(tokio::fs::File, u64)> {
        let copies = &self.inner.copies;
        let why = match copies.bring(digest).await {
            Ok(()) => match copies.blobs.open_blob(&digest).await? {
                Some(opened) => return Ok(opened),
                None => "it was just removed".to_owned(),
            },
            Err(Missing::Nowhere) => {
                "no server has it; push its image again, or delete it".to_owned()
            }
            Err(Missing::Unreachable(why)) => why,
        };
        Err(io::Error::other(format!(
            "cannot read the image blob {digest}: {why}"
        )))
    }
}
