//! Reads stored manifests, and finds their subjects.
//!
//! The index does not record subjects: earlier releases reject unknown fields in it, and manifests that they stored
//! would be left out. Each manifest is instead read once, and its subject is cached.

use std::collections::HashMap;
use std::io;

use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;

use super::Registry;
use super::repository::Subjects;
use crate::Digest;
use crate::layout::Manifest;

/// Manifests that one request reads at a time.
pub(super) const READS_AT_ONCE: usize = 16;
/// Ten full repositories, in about 17 MiB. A full cache is emptied.
const CACHED_MAX: usize = 100_000;

/// The subject, if any, of each manifest that has been read.
pub(super) type SubjectCache = Mutex<HashMap<Digest, Option<Digest>>>;

impl Registry {
    /// A stored manifest. `None` if it is lost or invalid, and an error if a retry may succeed.
    pub(super) async fn read_manifest(&self, digest: Digest) -> io::Result<Option<Manifest>> {
        let (mut file, _) = match self.inner.copies.blobs.open_blob(&digest).await? {
            Some(opened) => opened,
            None => match self.open_blob(digest).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                opened => opened?,
            },
        };
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).await?;
        Ok(serde_json::from_slice(&bytes).ok())
    }

    /// The subjects of these manifests.
    pub(super) async fn subjects(&self, manifests: Vec<Digest>) -> io::Result<Subjects> {
        futures::stream::iter(manifests)
            .map(|digest| self.with_subject(digest))
            .buffer_unordered(READS_AT_ONCE)
            .try_fold(Subjects::new(), |mut subjects, pair| {
                subjects.extend(pair);
                std::future::ready(Ok(subjects))
            })
            .await
    }

    async fn with_subject(&self, digest: Digest) -> io::Result<Option<(Digest, Digest)>> {
        let mut subject = self.inner.subjects.lock().get(&digest).copied();
        if subject.is_none()
            && let Some(manifest) = self.read_manifest(digest).await?
        {
            let found = manifest.subject.map(|subject| subject.digest);
            let mut cache = self.inner.subjects.lock();
            if cache.len() >= CACHED_MAX {
                cache.clear();
            }
            cache.insert(digest, found);
            subject = Some(found);
        }
        Ok(subject.flatten().map(|subject| (digest, subject)))
    }
}
