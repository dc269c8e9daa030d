//! A typed view of the catalogue: the tags and manifests of each repository.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::catalog::{Catalog, CatalogError, Stored, Swap};
use super::repository::{Push, Repository};
use crate::{Digest, Version};

/// The timeout of a catalogue operation; longer than the replicated store's own.
const ANSWER_MAX: Duration = Duration::from_secs(15);
/// The timeout of one change, including retries after conflicts. Each conflict means that another
/// change succeeded, so this allows for thousands of concurrent pushes.
const CHANGE_MAX: Duration = Duration::from_secs(30);
/// Images that a message about a blob names. Further ones are counted.
const NAMED_MAX: usize = 10;

/// Why the index could not be read or changed.
#[derive(Debug)]
pub(super) enum IndexError {
    Catalog(CatalogError),
    /// A repository's content cannot be decoded.
    Damaged(String, io::Error),
    /// A repository has reached this limit of manifests.
    Full(usize),
    /// An index lists this manifest, which its repository does not have.
    UnknownPart(Digest),
}

impl From<CatalogError> for IndexError {
    fn from(e: CatalogError) -> Self {
        Self::Catalog(e)
    }
}

pub(super) struct Index {
    catalog: Arc<dyn Catalog>,
    manifests_max: usize,
    /// The last decoded content of each repository, with its version.
    understood: Mutex<HashMap<String, (u64, Arc<Repository>)>>,
}

impl Index {
    pub(super) fn new(catalog: Arc<dyn Catalog>, manifests_max: usize) -> Self {
        Self {
            catalog,
            manifests_max,
            understood: Mutex::new(HashMap::new()),
        }
    }

    /// See [`Catalog::accepts_sha512`].
    pub(super) fn accepts_sha512(&self) -> bool {
        self.catalog.accepts_sha512()
    }

    /// A repository as it is now, with its version; `None` if there is no such repository.
    pub(super) async fn versioned(
        &self,
        name: &str,
    ) -> Result<Option<(u64, Arc<Repository>)>, IndexError> {
        match answer("reading an entry", self.catalog.get(name)).await? {
            Some(stored) => Ok(Some((stored.version, self.understand(name, &stored)?))),
            None => {
                self.lock().remove(name);
                Ok(None)
            }
        }
    }

    /// A repository as it is now.
    pub(super) async fn repository(
        &self,
        name: &str,
    ) -> Result<Option<Arc<Repository>>, IndexError> {
        Ok(self
            .versioned(name)
            .await?
            .map(|(_, repository)| repository))
    }

    /// Names after `last` in order, at most `limit`, and whether more follow.
    pub(super) async fn names(
        &self,
        last: Option<&str>,
        limit: usize,
    ) -> Result<(Vec<String>, bool), IndexError> {
        Ok(page(self.load().await?.keys(), last, limit))
    }

    /// Tags of a repository, like names; `None` if there is no such repository.
    pub(super) async fn tags(
        &self,
        name: &str,
        last: Option<&str>,
        limit: usize,
    ) -> Result<Option<(Vec<String>, bool)>, IndexError> {
        let repository = self.repository(name).await?;
        Ok(repository.map(|repository| page(repository.tags.keys(), last, limit)))
    }

    /// Every repository, with its name and version.
    pub(super) async fn repositories(
        &self,
    ) -> Result<Vec<(String, u64, Arc<Repository>)>, IndexError> {
        let loaded = self.load().await?;
        self.lock().retain(|name, _| loaded.contains_key(name));
        let decode = |(name, stored): (String, Stored)| {
            let repository = self.understand(&name, &stored)?;
            Ok((name, stored.version, repository))
        };
        loaded.into_iter().map(decode).collect()
    }

    /// All digests in use.
    pub(super) async fn references(&self) -> Result<HashSet<Digest>, IndexError> {
        let repositories = self.repositories().await?;
        let all = repositories.iter().flat_map(|(_, _, one)| one.references());
        Ok(all.collect())
    }

    /// The images that contain any of `blobs`, in order. Uses the index as it was last read, so it never waits.
    pub(super) fn images_with(&self, blobs: &[Digest]) -> Vec<String> {
        let known = self.lock().clone();
        let blobs: HashSet<Digest> = blobs.iter().copied().collect();
        let mut images: Vec<String> = (known.iter())
            .flat_map(|(name, (_, repository))| {
                let own = repository.references().filter(|blob| blobs.contains(blob));
                let own: HashSet<Digest> = own.collect();
                let images = own
                    .iter()
                    .flat_map(|blob| repository.images_with(name, blob));
                images.collect::<Vec<_>>()
            })
            .collect();
        images.sort();
        images.dedup();
        images
    }

    /// The same for a message.
    pub(super) fn describe_images(&self, blobs: &[Digest]) -> String {
        let mut images = self.images_with(blobs);
        let rest = images.split_off(images.len().min(NAMED_MAX)).len();
        match (images.as_slice(), rest) {
            ([], _) => "a deleted image".to_owned(),
            ([image], _) => format!("the image {image}"),
            (_, 0) => format!("the images {}", images.join(", ")),
            _ => format!("the images {} and {rest} more", images.join(", ")),
        }
    }

    /// Adds a manifest whose blobs are all where they must be. `parts` are the manifests that it lists, if it is an index.
    ///
    /// It writes even if nothing changes, so that a concurrent [`Index::replace`] fails.
    pub(super) async fn put(
        &self,
        name: &str,
        push: &Push<'_>,
        parts: &[Digest],
        recent_since: i64,
    ) -> Result<(), IndexError> {
        let add = |old: &Repository| {
            if let Some(part) = parts.iter().find(|part| !old.manifests.contains_key(part)) {
                return Err(IndexError::UnknownPart(*part));
            }
            let next = old.after(push, recent_since);
            if next.manifests.len() > self.manifests_max {
                return Err(IndexError::Full(self.manifests_max));
            }
            Ok(Some(next))
        };
        self.change(name, add).await.map(drop)
    }

    /// Writes a repository, or removes an empty one. False if it is no longer at `version`.
    pub(super) async fn replace(
        &self,
        name: &str,
        version: u64,
        next: &Repository,
    ) -> Result<bool, IndexError> {
        let value = if next.manifests.is_empty() {
            None
        } else {
            Some(next.encode().map_err(CatalogError::Disk)?)
        };
        let swapped = answer("a change", self.catalog.swap(name, version, value)).await?;
        Ok(swapped == Swap::Done)
    }

    /// Removes a tag, or a manifest with every tag that points to it. False if it was not there.
    pub(super) async fn delete(&self, name: &str, version: &Version) -> Result<bool, IndexError> {
        self.change(name, |old| Ok(old.without(version))).await
    }

    /// Adds what only `other` has.
    pub(super) async fn join(&self, name: &str, other: &Repository) -> Result<(), IndexError> {
        let join = |old: &Repository| Ok(Some(old.joined(other)).filter(|next| next != old));
        self.change(name, join).await.map(drop)
    }

    /// Replaces a repository with the result of `edit`; false if that is `None`.
    async fn change(
        &self,
        name: &str,
        edit: impl Fn(&Repository) -> Result<Option<Repository>, IndexError>,
    ) -> Result<bool, IndexError> {
        let deadline = Instant::now() + CHANGE_MAX;
        loop {
            let (version, old) = self.versioned(name).await?.unwrap_or_default();
            let Some(next) = edit(&old)? else {
                return Ok(false);
            };
            if self.replace(name, version, &next).await? {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                return Err(IndexError::Catalog(CatalogError::Unavailable(format!(
                    "concurrent changes to the repository kept conflicting for {CHANGE_MAX:?}"
                ))));
            }
        }
    }

    async fn load(&self) -> Result<BTreeMap<String, Stored>, IndexError> {
        Ok(answer("reading all entries", self.catalog.load()).await?)
    }

    /// Decodes a repository, unless this version is cached.
    fn understand(&self, name: &str, stored: &Stored) -> Result<Arc<Repository>, IndexError> {
        if let Some((version, repository)) = self.lock().get(name)
            && *version == stored.version
        {
            return Ok(Arc::clone(repository));
        }
        let repository = Repository::decode(&stored.value)
            .map(Arc::new)
            .map_err(|e| IndexError::Damaged(name.to_owned(), e))?;
        let understood = (stored.version, Arc::clone(&repository));
        self.lock().insert(name.to_owned(), understood);
        Ok(repository)
    }

    /// The map is never left half changed, so a panic elsewhere does not spoil it.
    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<String, (u64, Arc<Repository>)>> {
        self.understood
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Awaits a catalogue operation, with a timeout.
async fn answer<T>(
    what: &str,
    asked: impl Future<Output = Result<T, CatalogError>>,
) -> Result<T, CatalogError> {
    timeout(ANSWER_MAX, asked).await.unwrap_or_else(|_| {
        let why = format!("{what} got no response within {ANSWER_MAX:?}");
        Err(CatalogError::Unavailable(why))
    })
}

fn page<'a>(
    names: impl Iterator<Item = &'a String>,
    last: Option<&str>,
    limit: usize,
) -> (Vec<String>, bool) {
    let mut rest = names.skip_while(|n| last.is_some_and(|last| n.as_str() <= last));
    let page = rest.by_ref().take(limit).cloned().collect();
    (page, rest.next().is_some())
}
