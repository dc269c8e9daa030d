//! Removes untagged images that nothing uses. A referrer stays as long as its subject.
//!
//! A repository is read before the workloads, and replaced only if it has not been written since. Every push writes it,
//! so a push that overlaps with pruning either comes first and is seen, or comes second and adds its image again.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

use super::Registry;
use super::error::index_sentence;
use super::index::IndexError;
use super::repository::{Repository, Subjects};
use super::usage::{Usage, UsageError};
use crate::Digest;
use crate::layout::AUTO_PRUNE;

/// Attempts to prune a repository that keeps receiving pushes. Each reads all workloads.
const ATTEMPTS_MAX: usize = 8;

/// Why images were not pruned.
#[derive(Debug, thiserror::Error)]
pub enum PruneError {
    /// The workloads could not be read.
    #[error(transparent)]
    Usage(#[from] UsageError),
    /// The index could not be read or written, or a manifest could not be read. The message says why.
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
            let since = self.recent_since();
            let subjects = self.untagged_subjects(&repository, since).await?;
            let mut unused = repository.unused(since, &subjects, |_| false);
            if !unused.is_empty() {
                let used = usage.digests().await?;
                unused = repository.unused(since, &subjects, |digest| used.contains(digest));
            }
            let next = repository.without_all(&unused);
            if unused.is_empty() || dry_run || index.replace(name, version, &next).await? {
                return Ok(Some(unused));
            }
        }
        Err(PruneError::Busy)
    }

    /// The subjects of the manifests that may be pruned. The decision must use the same `recent_since`, or it would cover
    /// manifests that were not read.
    async fn untagged_subjects(
        &self,
        repository: &Repository,
        recent_since: i64,
    ) -> Result<Subjects, PruneError> {
        let subjects = self.subjects(untagged(repository, recent_since)).await;
        subjects.map_err(|error| PruneError::Index(error.to_string()))
    }

    /// A manifest that was pushed by digest after this Unix time may belong to a push or deployment in progress.
    pub(super) fn recent_since(&self) -> i64 {
        let grace = i64::try_from(self.inner.limits.grace.as_secs()).unwrap_or(i64::MAX);
        Timestamp::now().as_second().saturating_sub(grace)
    }
}

/// The manifests that stay only if they are in use or their subject stays.
fn untagged(repository: &Repository, recent_since: i64) -> Vec<Digest> {
    Vec::from_iter(repository.unused(recent_since, &Subjects::new(), |_| false))
}

/// Prunes the images that [ask for it](crate::Package::auto_pruned), with their referrers, once they have been unused for some time.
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
        let recent_since = self.registry.recent_since();
        let candidates = repositories
            .iter()
            .flat_map(|(_, _, repository)| untagged(repository, recent_since))
            .collect();
        self.read_annotations(candidates).await;
        if !self.annotated.values().any(|annotated| *annotated) {
            return Ok(0);
        }
        let used = usage.digests().await?;
        let (now, mut removed) = (Instant::now(), 0);
        for (name, version, repository) in repositories {
            let subjects = self.registry.untagged_subjects(&repository, recent_since);
            let subjects = subjects.await?;
            // It needs neither the annotation nor a delay of its own.
            let follows_subject = |digest: &Digest| repository.has(subjects.get(digest));
            let keep = |digest: &Digest| {
                used.contains(digest)
                    || self.annotated.get(digest) != Some(&true) && !follows_subject(digest)
            };
            let mut due = BTreeSet::new();
            for digest in repository.unused(recent_since, &subjects, keep) {
                let key = (name.clone(), digest);
                let since = before.get(&key).copied().unwrap_or(now);
                self.unused_since.insert(key, since);
                if now - since >= self.delay || follows_subject(&digest) {
                    due.insert(digest);
                }
            }
            // An image that is not due yet keeps its parts and referrers.
            let due = repository.unused(recent_since, &subjects, |one| !due.contains(one));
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
                && let Ok(Some(manifest)) = self.registry.read_manifest(digest).await
            {
                let value = manifest.annotations.get(AUTO_PRUNE);
                let annotated = value.is_some_and(|value| value == "true");
                self.annotated.insert(digest, annotated);
            }
        }
    }
}
