//! An OCI Distribution registry over a folder.
//!
//! ```text
//! DIR/blobs/ALGORITHM/HEX       content, shared by all repositories
//! DIR/repositories/NAME.json    tags and manifests of one repository ('/' in NAME becomes '+'),
//!                               where the index is not shared
//! DIR/uploads/ID                uploads in progress; emptied when the registry opens
//! ```
//! A blob becomes visible by a rename after an fsync, a manifest by the atomic replacement of its
//! repository's entry in the index. Source: <https://github.com/opencontainers/distribution-spec/blob/main/spec.md>.
//!
//! In a cluster, the servers share a [`Catalog`] as the index, and each has a folder of blobs. A
//! push is acknowledged once a majority of the servers ([`RegistryPeers`] and this one) has its
//! blobs and the index refers to them. The others fetch them afterwards (`maintenance`), or on demand
//! (`copies`). An upload stays on the server where it began, and the other servers forward its
//! requests (`upload_api`).
//!
//! A blob is verified before it is used (`blobs`) and in the background (`scrub`). A damaged file is removed, and from
//! then on is repaired like any missing one. `prune` removes untagged images that the cluster's [`Usage`] does not name.
//!
//! ```text
//! push_api -> copies.bring, copies.spread   every blob on a majority, kept for the grace period
//!          -> index.put                     compare and swap; then the push is visible everywhere
//! ```

mod blobs;
mod catalog;
mod copies;
mod error;
mod export;
mod grace;
mod http;
mod http_peers;
mod image_api;
mod index;
mod inventory;
mod maintenance;
mod manifests;
mod peer_api;
mod peers;
mod protocol;
mod prune;
mod push_api;
mod range;
mod referrers_api;
mod repository;
mod route;
mod scrub;
mod upload_api;
mod uploads;
mod usage;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use euston_shares::Pool;
use tokio_util::task::AbortOnDropHandle;

use blobs::{Blobs, blocking};
use catalog::{Files, Kept};
use copies::Copies;
use index::Index;
use maintenance::Maintenance;
use manifests::SubjectCache;
use uploads::Uploads;

pub use catalog::{Catalog, CatalogError, Stored, Swap};
pub use http_peers::{HttpPeers, PeerBody};
pub use inventory::Inventory;
pub use peers::{BlobStream, NoPeers, PeerError, RegistryPeers};
pub use prune::{AutoPruner, PruneError};
pub use usage::{ImageNames, Usage, UsageError};

/// Manifests that are pushed at one time. Each is held in memory.
const PUSHES_MAX: usize = 64;

/// Bounds of a registry.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Largest blob. Default 512 MiB: large for a Wasm binary, small for a disk.
    pub blob_bytes_max: u64,
    /// Largest manifest. Default 4 MiB, the least that the specification asks for.
    pub manifest_bytes_max: usize,
    /// Unfinished uploads of blobs. One more replaces the upload that has been idle longest, or
    /// gets 429 if none can be replaced. It also limits concurrent manifest pushes, to at most 64.
    /// Default 1,024.
    pub uploads_max: usize,
    /// An upload that received nothing for so long is forgotten. Default 15 minutes.
    pub upload_idle: Duration,
    /// How long to wait for the next piece of a request body. Default 60 s.
    pub body_idle: Duration,
    /// Manifests per repository; one more is refused until some are deleted. Default 10,000.
    pub manifests_max: usize,
    /// A blob that no manifest refers to may belong to a push in progress; it is kept for this long
    /// after it was last needed, and after the registry has opened. A manifest that was pushed by digest is not pruned for as long. Default 1 hour, far more than [`Limits::push_max`].
    pub grace: Duration,
    /// The timeout for another server's response, and for each chunk of a blob from it. Default 5
    /// s.
    pub sibling_idle: Duration,
    /// How long a push may take to bring its blobs to enough servers. What was copied until then stays, so that
    /// the next try goes on from there. Default 200 s, so that clients that wait for 4 minutes learn the reason.
    pub push_max: Duration,
    /// The interval at which every blob is verified. Default 6 hours.
    pub scrub_every: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            blob_bytes_max: 512 << 20,
            manifest_bytes_max: 4 << 20,
            uploads_max: 1024,
            upload_idle: Duration::from_secs(15 * 60),
            body_idle: Duration::from_secs(60),
            manifests_max: 10_000,
            grace: Duration::from_secs(60 * 60),
            sibling_idle: Duration::from_secs(5),
            push_max: Duration::from_secs(200),
            scrub_every: Duration::from_secs(6 * 60 * 60),
        }
    }
}

impl Limits {
    /// After this time, a server responds to another about a blob that it has not finished verifying.
    fn verification_wait(&self) -> Duration {
        self.sibling_idle / 2
    }

    /// The largest file among the blobs, some of which are manifests.
    fn content_bytes_max(&self) -> u64 {
        self.blob_bytes_max.max(self.manifest_bytes_max as u64)
    }
}

/// The registry's folder cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot open the image registry: cannot {action} {}: {source}", path.display())]
pub struct OpenError {
    action: &'static str,
    path: PathBuf,
    source: std::io::Error,
}

impl OpenError {
    fn at(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self {
            action,
            path,
            source,
        }
    }
}

/// The built-in image registry. Cheap to clone; clones are the same registry.
#[derive(Clone)]
pub struct Registry {
    inner: Arc<Inner>,
}

struct Inner {
    limits: Limits,
    copies: Arc<Copies>,
    index: Arc<Index>,
    subjects: SubjectCache,
    /// Permits for concurrent manifest pushes.
    pushes: Pool,
    _maintenance: AbortOnDropHandle<()>,
    _scrub: AbortOnDropHandle<()>,
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}

impl Registry {
    /// Opens the registry of one server in `dir`, with its index in files, creating it on first use.
    /// Blocks on disk for as long as reading one small file per repository takes.
    ///
    /// # Errors
    /// When the folder cannot be read or written, or a repository's file is damaged.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        Self::open_with(dir, Limits::default())
    }

    /// [`Registry::open`] with other bounds.
    ///
    /// # Errors
    /// As there.
    ///
    /// # Panics
    /// As there.
    pub fn open_with(dir: &Path, limits: Limits) -> Result<Self, OpenError> {
        let catalog = Arc::new(Files::open(&repositories(dir))?);
        let copies = copies(dir, limits, Arc::new(NoPeers))?;
        let index = Arc::new(Index::new(catalog.clone(), limits.manifests_max));
        Ok(Self::start(catalog, index, copies, Vec::new()))
    }

    /// Opens this server's part of a registry whose index is in `catalog` and whose blobs are also on
    /// `peers`. If the folder has an index in files, it is moved into the catalogue: before this
    /// returns if there are no peers, otherwise in the background as soon as they can be reached.
    ///
    /// # Errors
    /// As [`Registry::open`], and when the index in files cannot be moved.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub async fn open_shared(
        dir: &Path,
        catalog: Arc<dyn Catalog>,
        peers: Arc<dyn RegistryPeers>,
    ) -> Result<Self, OpenError> {
        Self::open_shared_with(dir, catalog, peers, Limits::default()).await
    }

    /// [`Registry::open_shared`] with other bounds.
    ///
    /// # Errors
    /// As there.
    ///
    /// # Panics
    /// As there.
    pub async fn open_shared_with(
        dir: &Path,
        catalog: Arc<dyn Catalog>,
        peers: Arc<dyn RegistryPeers>,
        limits: Limits,
    ) -> Result<Self, OpenError> {
        let alone = peers.list().is_empty();
        let folder = dir.to_path_buf();
        let opening = move || {
            let opened = copies(&folder, limits, peers);
            let kept = catalog::kept(&repositories(&folder));
            Ok(opened.and_then(|copies| Ok((copies, kept?))))
        };
        let opened = blocking(opening).await;
        let (copies, mut kept) = opened.map_err(OpenError::at("open", dir))??;
        let index = Arc::new(Index::new(catalog.clone(), limits.manifests_max));
        if alone {
            for kept in std::mem::take(&mut kept) {
                let moved = maintenance::take_over(&index, &copies, &kept).await;
                moved
                    .map_err(std::io::Error::other)
                    .map_err(OpenError::at("move into the shared index", &kept.path))?;
            }
        }
        Ok(Self::start(catalog, index, copies, kept))
    }

    fn start(
        catalog: Arc<dyn Catalog>,
        index: Arc<Index>,
        copies: Arc<Copies>,
        kept: Vec<Kept>,
    ) -> Self {
        let limits = copies.limits;
        let maintenance = Maintenance {
            index: index.clone(),
            copies: copies.clone(),
            catalog,
            kept,
        };
        let scrub = scrub::run(index.clone(), copies.clone());
        Self {
            inner: Arc::new(Inner {
                limits,
                copies,
                index,
                subjects: SubjectCache::default(),
                pushes: Pool::new(limits.uploads_max.min(PUSHES_MAX)),
                _scrub: AbortOnDropHandle::new(tokio::spawn(scrub)),
                _maintenance: AbortOnDropHandle::new(tokio::spawn(maintenance.run())),
            }),
        }
    }

    /// The routes under `/v2`, to be merged into the API server's router. The caller must authorize
    /// requests.
    pub fn router(&self) -> axum::Router {
        http::router(self.clone())
    }

    /// The routes through which other servers exchange blobs and forward uploads (below
    /// `/euston/v1`; [`HttpPeers`] is the client), to be merged into the API server's router.
    /// `may` decides from a request's extensions whether it comes from a server of the cluster;
    /// others get 403.
    pub fn peer_router(
        &self,
        may: impl Fn(&::http::Extensions) -> bool + Send + Sync + 'static,
    ) -> axum::Router {
        peer_api::router(self.inner.copies.clone(), may)
    }
}

fn repositories(dir: &Path) -> PathBuf {
    dir.join("repositories")
}

fn copies(
    dir: &Path,
    limits: Limits,
    peers: Arc<dyn RegistryPeers>,
) -> Result<Arc<Copies>, OpenError> {
    let blobs = Blobs::open(&dir.join("blobs"), limits.grace)?;
    let uploads = Uploads::open(&dir.join("uploads"), limits)?;
    Ok(Arc::new(Copies::new(blobs, uploads, limits, peers)))
}
