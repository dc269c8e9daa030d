//! Reading the registry's content for a backup.

use std::collections::BTreeSet;
use std::io;

use super::Registry;
use super::copies::Missing;
use crate::Digest;

impl Registry {
    /// Every blob and manifest that the index refers to. Those on this server are then kept for
    /// [`Limits::grace`](super::Limits::grace), even if their images are deleted.
    ///
    /// # Errors
    /// When the index or the disk cannot be read.
    pub async fn retain_referenced(&self) -> io::Result<BTreeSet<Digest>> {
        let references = self.referenced().await?;
        for digest in &references {
            self.inner.copies.blobs.touch(digest).await?;
        }
        Ok(references.into_iter().collect())
    }

    /// The names of the images that contain any of `blobs`, as of the last read of the index.
    pub fn images_with(&self, blobs: &[Digest]) -> Vec<String> {
        self.inner.index.images_with(blobs)
    }

    /// Opens a verified blob and returns its size. One that is missing or damaged on this server is first copied from another.
    ///
    /// # Errors
    /// When no reachable server has an intact copy. The message names the blob's images. The kind is
    /// [`io::ErrorKind::NotFound`] if every server has answered, so that a retry cannot help.
    pub async fn open_blob(&self, digest: Digest) -> io::Result<(tokio::fs::File, u64)> {
        let copies = &self.inner.copies;
        let (kind, why) = match copies.bring(digest).await {
            Ok(()) => match copies.blobs.open_blob(&digest).await? {
                Some(opened) => return Ok(opened),
                None => (io::ErrorKind::Other, "it was just removed".to_owned()),
            },
            Err(Missing::Nowhere) => {
                let why = "no server has an intact copy; push the image again, or delete it";
                (io::ErrorKind::NotFound, why.to_owned())
            }
            Err(Missing::Unreachable(why)) => (io::ErrorKind::Other, why),
        };
        let images = self.inner.index.describe_images(&[digest]);
        let message = format!("cannot read the blob {digest} of {images}: {why}");
        Err(io::Error::new(kind, message))
    }
}
