//! Uploads in progress: a growing file and its running digest.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::Body;
use futures::StreamExt;
use tokio::fs::File;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};

use super::blobs::{Scratch, blocking, hash};
use super::{Limits, OpenError};
use crate::{Algorithm, Digest, Hasher};

/// When there is no room for another upload, one of the same repository is discarded only if it has been idle for so long.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);

/// One upload.
pub(super) struct Upload {
    scratch: Scratch,
    /// Closed between requests, so that abandoned uploads hold no file descriptors.
    file: Option<File>,
    /// SHA-256, because a client need not name the algorithm before its last request.
    hasher: Hasher,
    size: u64,
}

/// Why an append failed.
#[derive(Debug)]
pub(super) enum AppendError {
    /// Larger than the bound, in bytes.
    TooLarge(u64),
    /// The client stopped sending.
    Stalled(Duration),
    /// The client went away.
    Broken(axum::Error),
    Io(io::Error),
}

impl Upload {
    async fn create(path: PathBuf) -> io::Result<Self> {
        let file = File::create_new(&path).await?;
        Ok(Self {
            scratch: Scratch(path),
            file: Some(file),
            hasher: Hasher::new(Algorithm::Sha256),
            size: 0,
        })
    }

    async fn file(&mut self) -> io::Result<&mut File> {
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                File::options()
                    .append(true)
                    .open(self.scratch.path())
                    .await?
            }
        };
        Ok(self.file.insert(file))
    }

    /// Where the bytes are.
    pub(super) fn path(&self) -> &Path {
        self.scratch.path()
    }

    /// Bytes received so far.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Appends a request body, up to a total size of `bytes_max`. `idle` is the timeout for each
    /// chunk. Bytes written before an error are kept and counted.
    pub(super) async fn append(
        &mut self,
        body: Body,
        bytes_max: u64,
        idle: Duration,
    ) -> Result<(), AppendError> {
        let received = self.receive(body, bytes_max, idle).await;
        self.flush().await.map_err(AppendError::Io)?;
        self.file = None;
        received
    }

    async fn receive(
        &mut self,
        body: Body,
        bytes_max: u64,
        idle: Duration,
    ) -> Result<(), AppendError> {
        let mut stream = body.into_data_stream();
        loop {
            let chunk = match timeout(idle, stream.next()).await {
                Err(_) => return Err(AppendError::Stalled(idle)),
                Ok(None) => return Ok(()),
                Ok(Some(Err(e))) => return Err(AppendError::Broken(e)),
                Ok(Some(Ok(chunk))) => chunk,
            };
            if self.size + chunk.len() as u64 > bytes_max {
                return Err(AppendError::TooLarge(bytes_max));
            }
            self.write(&chunk).await.map_err(AppendError::Io)?;
        }
    }

    /// Appends bytes; they are in the file for others to read after a [`Upload::flush`].
    pub(super) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file().await?.write_all(bytes).await?;
        self.hasher.update(bytes);
        self.size += bytes.len() as u64;
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> io::Result<()> {
        self.file().await?.flush().await
    }

    /// Syncs the file and hands it out with the digest of its content.
    pub(super) async fn finish(mut self, algorithm: Algorithm) -> io::Result<(Scratch, Digest)> {
        // Only flushing reports a failure of the last write.
        self.flush().await?;
        let file = self.file().await?;
        file.sync_all().await?;
        // A write that failed during an earlier request has been hashed, but is not in the file.
        let stored = file.metadata().await?.len();
        if stored != self.size {
            let why = format!("{stored} of {} bytes were stored", self.size);
            return Err(io::Error::other(why));
        }
        let mut digest = self.hasher.finish();
        if digest.algorithm() != algorithm {
            let path = self.scratch.path().to_owned();
            digest = blocking(move || hash(&fs::File::open(path)?, algorithm)).await?;
        }
        Ok((self.scratch, digest))
    }
}

/// `None` once the upload was finished or discarded. An async lock: the body is written under it, so
/// that two requests never mix their bytes.
pub(super) type SharedUpload = Arc<tokio::sync::Mutex<Option<Upload>>>;

struct Slot {
    repository: String,
    touched: Instant,
    upload: SharedUpload,
}

impl Slot {
    /// Whether no request is using it.
    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.upload) == 1
    }
}

/// All uploads in progress, by id.
pub(super) struct Uploads {
    dir: PathBuf,
    limits: Limits,
    slots: Mutex<HashMap<String, Slot>>,
}

/// The first segment of a repository's name, by which push rights are granted.
pub(super) fn team_of(repository: &str) -> &str {
    repository.split('/').next().unwrap_or_default()
}

/// The upload that gives way to a new one in `repository`: of the team with the most uploads, the one that has been idle longest.
/// One that is in use gives way only to a team with fewer.
fn to_replace(slots: &HashMap<String, Slot>, repository: &str) -> Option<String> {
    let mut counts = HashMap::<&str, usize>::new();
    for slot in slots.values() {
        *counts.entry(team_of(&slot.repository)).or_default() += 1;
    }
    let held = |repository| counts.get(team_of(repository)).copied().unwrap_or(0);
    let replaceable = slots.iter().filter(|(_, slot)| {
        let (theirs, own) = (held(&slot.repository), held(repository));
        let is_abandoned = slot.touched.elapsed() >= ABANDONED_AFTER;
        theirs > own + 1
            || slot.is_idle() && theirs >= own && (slot.repository != repository || is_abandoned)
    });
    let first = replaceable.max_by_key(|(_, slot)| {
        (
            held(&slot.repository),
            slot.is_idle(),
            Reverse(slot.touched),
        )
    });
    first.map(|(id, _)| id.clone())
}

impl Uploads {
    pub(super) fn open(dir: &Path, limits: Limits) -> Result<Self, OpenError> {
        fs::create_dir_all(dir).map_err(OpenError::at("create", dir))?;
        for entry in fs::read_dir(dir)
            .map_err(OpenError::at("list", dir))?
            .flatten()
        {
            drop(Scratch(entry.path()));
        }
        Ok(Self {
            dir: dir.to_path_buf(),
            limits,
            slots: Mutex::new(HashMap::new()),
        })
    }

    /// The map is never left half changed, so a panic elsewhere does not spoil it.
    fn slots(&self) -> MutexGuard<'_, HashMap<String, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Discards the uploads that have been idle for [`Limits::upload_idle`].
    pub(super) fn expire(&self) {
        let idle = self.limits.upload_idle;
        self.slots()
            .retain(|_, slot| slot.touched.elapsed() < idle || !slot.is_idle());
    }

    /// Begins an upload and returns its id. At the limit, it replaces another; `None` if none can be replaced.
    pub(super) async fn begin(
        &self,
        repository: &str,
    ) -> io::Result<Option<(String, SharedUpload)>> {
        self.expire();
        let id = uuid::Uuid::new_v4().to_string();
        let mut upload = Upload::create(self.dir.join(&id)).await?;
        upload.file = None;
        let mut slots = self.slots();
        if slots.len() >= self.limits.uploads_max {
            let Some(oldest) = to_replace(&slots, repository) else {
                return Ok(None);
            };
            slots.remove(&oldest);
        }
        let upload = Arc::new(tokio::sync::Mutex::new(Some(upload)));
        let slot = Slot {
            repository: repository.to_owned(),
            touched: Instant::now(),
            upload: Arc::clone(&upload),
        };
        slots.insert(id.clone(), slot);
        Ok(Some((id, upload)))
    }

    /// An upload without an id, for content that arrives in one request and cannot be resumed.
    pub(super) async fn scratch(&self) -> io::Result<Upload> {
        Upload::create(self.dir.join(uuid::Uuid::new_v4().to_string())).await
    }

    /// The upload `id` of `repository`. Restarts its idle time.
    pub(super) fn get(&self, repository: &str, id: &str) -> Option<SharedUpload> {
        let mut slots = self.slots();
        let slot = slots.get_mut(id).filter(|s| s.repository == repository)?;
        slot.touched = Instant::now();
        Some(Arc::clone(&slot.upload))
    }

    /// Frees the slot of an upload that was finished or discarded.
    pub(super) fn forget(&self, id: &str) {
        self.slots().remove(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_team_neither_replaces_nor_blocks_the_uploads_of_another() {
        let dir = tempfile::tempdir().unwrap();
        let limits = Limits {
            uploads_max: 8,
            ..Limits::default()
        };
        let uploads = Uploads::open(dir.path(), limits).unwrap();
        let (id, _) = uploads.begin("quiet/app").await.unwrap().unwrap();
        let mut in_use = Vec::new();
        for number in 0..20 {
            if let Some((_, upload)) = uploads.begin(&format!("greedy/{number}")).await.unwrap() {
                in_use.push(upload.lock_owned().await);
            }
        }
        assert!(uploads.begin("quiet/app").await.unwrap().is_some());
        assert!(uploads.get("quiet/app", &id).is_some());
    }
}
