//! Content-addressed files, which are checked against their digest before they are used.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File, Metadata};
use std::io::{self, BufReader, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::OpenError;
use super::grace::Grace;
use crate::{Algorithm, Digest, Hasher};

/// Read-ahead from disk per download.
pub(super) const READ_BYTES: usize = 64 << 10;
/// An unmodified file is not hashed again for this long, so that a push, or a rollout to many nodes, hashes it once.
const VERIFIED_FOR: Duration = Duration::from_secs(30);
/// Larger files are hashed one at a time, and readers of the same file share the result. Smaller ones never wait.
const SMALL_BYTES_MAX: u64 = 4 << 20;

/// The folder of blobs, one file each, named `ALGORITHM/HEX`.
pub(super) struct Blobs {
    dir: PathBuf,
    grace: Arc<Grace>,
    /// The files that were intact recently. Also held while a file is examined and then removed, touched or
    /// replaced, so that a decision about one file is not applied to its successor.
    verified: Arc<Mutex<HashMap<Digest, (Stamp, Instant)>>>,
    hashing_large: Arc<tokio::sync::Mutex<()>>,
    /// Notified when a damaged file was removed, or a file is found missing.
    pub(super) dropped: Arc<Notify>,
}

/// A temporary file, removed on drop unless it was moved.
pub(super) struct Scratch(pub(super) PathBuf);

impl Scratch {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    /// If removal fails, the next start removes the file.
    fn drop(&mut self) {
        if let Err(error) = present(fs::remove_file(&self.0)) {
            tracing::debug!(path = %self.0.display(), %error, "cannot remove an upload");
        }
    }
}

/// The metadata that changes when a file is written or replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    size: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl Stamp {
    fn of(metadata: &Metadata) -> Self {
        Self {
            inode: metadata.ino(),
            size: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

impl Blobs {
    pub(super) fn open(dir: &Path, grace: Duration) -> Result<Self, OpenError> {
        for algorithm in Algorithm::ALL {
            let dir = dir.join(algorithm.name());
            fs::create_dir_all(&dir).map_err(OpenError::at("create", &dir))?;
        }
        Ok(Self {
            dir: dir.to_path_buf(),
            grace: Arc::new(Grace::new(grace)),
            verified: Arc::default(),
            hashing_large: Arc::default(),
            dropped: Arc::default(),
        })
    }

    fn path(&self, digest: &Digest) -> PathBuf {
        self.dir.join(digest.algorithm().name()).join(digest.hex())
    }

    /// Restarts the grace period of a blob without verifying it. Returns its size; `None` if it is not here.
    pub(super) async fn touch(&self, digest: &Digest) -> io::Result<Option<u64>> {
        let (digest, path, verified) = (*digest, self.path(digest), self.verified.clone());
        let grace = self.grace.clone();
        blocking(move || {
            let _order = verified.lock();
            let found = present(fs::metadata(path))?;
            if found.is_some() {
                grace.restart(digest);
            }
            Ok(found.map(|found| found.len()))
        })
        .await
    }

    /// As [`Blobs::touch`], but also `None` if the blob is damaged.
    pub(super) async fn keep(&self, digest: &Digest) -> io::Result<Option<u64>> {
        if self.touch(digest).await?.is_none() {
            return Ok(None);
        }
        Ok(self.open_blob(digest).await?.map(|(_, size)| size))
    }

    /// Opens a blob for a reader that verifies it, and returns its size.
    pub(super) async fn open_unverified(
        &self,
        digest: &Digest,
    ) -> io::Result<Option<(tokio::fs::File, u64)>> {
        let opened = self.open_file(digest).await?;
        Ok(opened.map(|(file, stamp)| (file.into(), stamp.size)))
    }

    /// Opens a blob and returns its size; `None` if it is not here, is damaged or cannot be read. A damaged file is
    /// removed. An unreadable one stays until a good copy replaces it, because the error may be temporary.
    pub(super) async fn open_blob(
        &self,
        digest: &Digest,
    ) -> io::Result<Option<(tokio::fs::File, u64)>> {
        let Some((mut file, stamp)) = self.open_file(digest).await? else {
            return Ok(None);
        };
        let check = Check {
            digest: *digest,
            path: self.path(digest),
            verified: self.verified.clone(),
            dropped: self.dropped.clone(),
        };
        if check.is_verified(stamp) {
            return Ok(Some((file.into(), stamp.size)));
        }
        let turn = if stamp.size > SMALL_BYTES_MAX {
            Some(self.hashing_large.clone().lock_owned().await)
        } else {
            None
        };
        // Continues if the caller gives up, so that a retry finds the result.
        blocking(move || {
            let _turn = turn;
            let is_intact = check.run(&mut file)?;
            Ok(is_intact.then(|| (file.into(), stamp.size)))
        })
        .await
    }

    async fn open_file(&self, digest: &Digest) -> io::Result<Option<(File, Stamp)>> {
        let path = self.path(digest);
        blocking(move || {
            let Some(file) = present(File::open(path))? else {
                return Ok(None);
            };
            let stamp = Stamp::of(&file.metadata()?);
            Ok(Some((file, stamp)))
        })
        .await
    }

    /// Makes a finished file the blob `digest`. The caller has checked the content and synced the
    /// file; what this adds is that the name survives a crash.
    pub(super) async fn adopt(&self, file: Scratch, digest: Digest) -> io::Result<()> {
        let dir = self.dir.join(digest.algorithm().name());
        let (path, verified) = (self.path(&digest), self.verified.clone());
        let grace = self.grace.clone();
        blocking(move || {
            {
                let mut verified = verified.lock();
                let adopted = File::open(file.path())?;
                grace.restart(digest);
                fs::rename(file.path(), &path)?;
                verified.insert(digest, (Stamp::of(&adopted.metadata()?), Instant::now()));
            }
            File::open(dir)?.sync_all()
        })
        .await
    }

    /// Those of `digests` that have no file, in order.
    pub(super) async fn missing(&self, digests: Arc<HashSet<Digest>>) -> io::Result<Vec<Digest>> {
        let dir = self.dir.clone();
        blocking(move || {
            let mut here = HashSet::new();
            for algorithm in Algorithm::ALL {
                for entry in fs::read_dir(dir.join(algorithm.name()))? {
                    here.extend(entry?.file_name().to_str().and_then(Digest::from_hex));
                }
            }
            let mut missing: Vec<Digest> = digests.difference(&here).copied().collect();
            missing.sort_unstable();
            Ok(missing)
        })
        .await
    }

    /// Removes the files that nothing refers to and whose grace period was over at `began`, and returns those
    /// of the `referenced` that are missing. Removing is best effort: the next call tries again.
    pub(super) async fn tidy(
        &self,
        referenced: Arc<HashSet<Digest>>,
        began: tokio::time::Instant,
    ) -> io::Result<Vec<Digest>> {
        let (dir, verified) = (self.dir.clone(), self.verified.clone());
        let grace = self.grace.clone();
        grace.forget_ended(began);
        blocking(move || {
            verified
                .lock()
                .retain(|_, (_, at)| at.elapsed() < VERIFIED_FOR);
            let mut missing = referenced.as_ref().clone();
            for algorithm in Algorithm::ALL {
                for entry in fs::read_dir(dir.join(algorithm.name()))? {
                    let entry = entry?;
                    let digest = entry.file_name().to_str().and_then(Digest::from_hex);
                    let digest = digest.filter(|digest| digest.algorithm() == algorithm);
                    if !digest.is_some_and(|digest| missing.remove(&digest)) {
                        let _order = verified.lock();
                        if grace.is_over(digest, began) {
                            remove_unused(&entry.path());
                        }
                    }
                }
            }
            Ok(missing.into_iter().collect())
        })
        .await
    }
}

/// The comparison of one file with its digest.
struct Check {
    digest: Digest,
    path: PathBuf,
    verified: Arc<Mutex<HashMap<Digest, (Stamp, Instant)>>>,
    dropped: Arc<Notify>,
}

impl Check {
    fn is_verified(&self, now: Stamp) -> bool {
        let known = self.verified.lock().get(&self.digest).copied();
        known.is_some_and(|(stamp, at)| stamp == now && at.elapsed() < VERIFIED_FOR)
    }

    /// Whether the file is intact. Leaves it at its start.
    fn run(&self, file: &mut File) -> io::Result<bool> {
        let (digest, stamp) = (self.digest, Stamp::of(&file.metadata()?));
        if self.is_verified(stamp) {
            return Ok(true);
        }
        let is_intact = match hash(file, digest.algorithm()) {
            Ok(found) => found == digest,
            Err(error) => {
                tracing::warn!(%digest, %error, "cannot read this server's copy of an image blob");
                return Ok(false);
            }
        };
        let mut verified = self.verified.lock();
        if is_intact {
            verified.insert(digest, (stamp, Instant::now()));
            drop(verified);
            file.rewind()?;
        } else if present(fs::metadata(&self.path))?.is_some_and(|now| now.ino() == stamp.inode) {
            tracing::warn!(%digest, "this server's copy of an image blob is damaged; removing it");
            verified.remove(&digest);
            fs::remove_file(&self.path)?;
            self.dropped.notify_one();
        }
        Ok(is_intact)
    }
}

/// The digest of the rest of a file.
pub(super) fn hash(file: &File, algorithm: Algorithm) -> io::Result<Digest> {
    let mut hasher = Hasher::new(algorithm);
    io::copy(&mut BufReader::with_capacity(READ_BYTES, file), &mut hasher)?;
    Ok(hasher.finish())
}

fn remove_unused(path: &Path) {
    if let Err(e) = fs::remove_file(path) {
        tracing::debug!(path = %path.display(), error = %e, "cannot remove an unused blob");
    }
}

fn present<T>(opened: io::Result<T>) -> io::Result<Option<T>> {
    match opened {
        Ok(file) => Ok(Some(file)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

/// Runs file system calls where they may block.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(e) => Err(io::Error::other(e)),
    }
}
