//! Removes untagged images that nothing uses.
//!
//! A repository is read before the workloads, and replaced only if it has not been written since. Every push writes it,
//! so a push that overlaps with pruning either comes first and is seen, or comes second and adds its image again.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use jiff::Timestamp;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;

use super::Registry;
use super::error::index_sentence;
use super::index::IndexError;
use super::repository::Repository;
use super::usage::{Usage, UsageError};
use crate::Digest;
use crate::layout::{AUTO_PRUNE, Manifest};

/// Attempts to prune a repository that keeps receiving pushes. Each reads all workloads.
const ATTEMPTS_MAX: usize = 8;

/// Why images were not pruned.
#[derive(Debug, thiserror::Error)]
pub enum PruneError {
    /// The workloads could not be read.
    #[error(transparent)]
    Usage(#[from] UsageError),
    /// The index could not be read or written. The message says why.
    #[error("{0}")]
    Index(String),
    /// Every attempt overlapped with a push.
    #[error("the repository kept changing while it was pruned")]
    Busy,
}

impl From<IndexError> for PruneError {
    fn from(error: IndexError) -> Self {
        Self::Index(index_sentence(&error))
    }
}

impl Registry {
    /// Removes the unused manifests of a repository, and returns them. `None` if there is no such repository.
    pub(super) async fn prune(
        &self,
        name: &str,
        usage: &dyn Usage,
        dry_run: bool,
    ) -> Result<Option<BTreeSet<Digest>>, PruneError> {
        let index = &self.inner.index;
        for _ in 0..ATTEMPTS_MAX {
            let Some((version, repository)) = index.versioned(name).await? else {
                return Ok(None);
            };
            let mut unused = self.unused(&repository, |_| false);
            if !unused.is_empty() {
                let used = usage.digests().await?;
                unused = self.unused(&repository, |digest| used.contains(digest));
            }
            let next = repository.without_all(&unused);
            if unused.is_empty() || dry_run || index.replace(name, version, &next).await? {
                return Ok(Some(unused));
            }
        }
        Err(PruneError::Busy)
    }

    fn unused(&self, repository: &Repository, keep: impl Fn(&Digest) -> bool) -> BTreeSet<Digest> {
        repository.unused(self.recent_since(), keep)
    }

    /// A manifest that was pushed by digest after this Unix time may belong to a push or deployment in progress.
    pub(super) fn recent_since(&self) -> i64 {
        let grace = i64::try_from(self.inner.limits.grace.as_secs()).unwrap_or(i64::MAX);
        Timestamp::now().as_second().saturating_sub(grace)
    }

    /// A stored manifest; `None` if it cannot be read now.
    pub(super) async fn read_manifest(&self, digest: Digest) -> Option<Manifest> {
        let copies = &self.inner.copies;
        let (mut file, _) = match copies.blobs.open_blob(&digest).await.ok()? {
            Some(opened) => opened,
            None => self.open_blob(digest).await.ok()?,
        };
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).await.ok()?;
        serde_json::from_slice(&bytes).ok()
    }
}

/// Prunes the images that [ask for it](crate::Package::auto_pruned), once they have been unused for some time.
#[derive(Debug)]
pub struct AutoPruner {
    registry: Registry,
    delay: Duration,
    /// Whether each untagged manifest has the annotation.
    annotated: HashMap<Digest, bool>,
    /// Since when each image has been unused, by repository.
    unused_since: HashMap<(String, Digest), Instant>,
}

impl AutoPruner {
    /// An image is removed when every round for `delay` has found it unused.
    pub fn new(registry: Registry, delay: Duration) -> Self {
        Self {
            registry,
            delay,
            annotated: HashMap::new(),
            unused_since: HashMap::new(),
        }
    }

    /// Examines every repository, and returns the number of images that it removed. Reads the workloads at most once.
    ///
    /// # Errors
    /// When the index or the workloads cannot be read. The delay then starts again.
    pub async fn round(&mut self, usage: &dyn Usage) -> Result<usize, PruneError> {
        let before = std::mem::take(&mut self.unused_since);
        let repositories = self.registry.inner.index.repositories().await?;
        let untagged = repositories
            .iter()
            .flat_map(|(_, _, repository)| self.registry.unused(repository, |_| false));
        self.read_annotations(untagged.collect()).await;
        if !self.annotated.values().any(|annotated| *annotated) {
            return Ok(0);
        }
        let used = usage.digests().await?;
        let keep =
            |digest: &Digest| used.contains(digest) || self.annotated.get(digest) != Some(&true);
        let (now, mut removed) = (Instant::now(), 0);
        for (name, version, repository) in repositories {
            let mut due = BTreeSet::new();
            for digest in self.registry.unused(&repository, keep) {
                let key = (name.clone(), digest);
                let since = before.get(&key).copied().unwrap_or(now);
                self.unused_since.insert(key, since);
                if now - since >= self.delay {
                    due.insert(digest);
                }
            }
            // An index that is not due yet keeps its manifests.
            let due = self.registry.unused(&repository, |one| !due.contains(one));
            if due.is_empty() {
                continue;
            }
            let next = repository.without_all(&due);
            let index = &self.registry.inner.index;
            // After a conflict, the next round tries again.
            if index.replace(&name, version, &next).await? {
                tracing::info!(repository = %name, images = due.len(), "removed unused images");
                removed += due.len();
            }
        }
        Ok(removed)
    }

    async fn read_annotations(&mut self, untagged: HashSet<Digest>) {
        self.annotated.retain(|digest, _| untagged.contains(digest));
        for digest in untagged {
            if !self.annotated.contains_key(&digest)
                && let Some(manifest) = self.registry.read_manifest(digest).await
            {
                let value = manifest.annotations.get(AUTO_PRUNE);
                let annotated = value.is_some_and(|value| value == "true");
                self.annotated.insert(digest, annotated);
            }
        }
    }
}
