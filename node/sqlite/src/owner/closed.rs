//! Copies that a stopping node leaves to its next process, which uses one instead of a download if it is current.

use super::{Grant, Owned, on_disk};
use euston_platform::machine;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fs, io};
use tokio::time::{sleep, timeout};

/// How long the sessions of a closed replica may take to end. The release of the database waits meanwhile.
const SESSIONS_WAIT: Duration = Duration::from_secs(1);
const SESSIONS_POLL: Duration = Duration::from_millis(2);

/// The place for one database's copy: a directory with a file that is named after its version.
#[derive(Clone)]
pub(crate) struct ClosedCopy(PathBuf);

impl ClosedCopy {
    /// `None` if a copy could not be recognized as current.
    pub(crate) fn of(directory: &Path, grant: &Grant) -> Option<Self> {
        // Copies are not synced, so they are valid only until the machine restarts.
        let (boot, file) = (machine::boot_id(), hex::encode(&grant.file));
        (!boot.is_empty() && !file.is_empty())
            .then(|| Self(directory.join(format!("{boot}-{file}"))))
    }

    /// Keeps the copy of a closed replica, if it has exactly the commits that the servers have.
    pub(crate) async fn keep(self, owned: Arc<Owned>) -> io::Result<()> {
        let (mut shared, version) = (owned.replica.clone(), owned.version.load(Ordering::Relaxed));
        drop(owned);
        let unused = async {
            loop {
                shared = match Arc::try_unwrap(shared) {
                    Ok(replica) => break replica,
                    Err(shared) => shared,
                };
                sleep(SESSIONS_POLL).await;
            }
        };
        let replica = timeout(SESSIONS_WAIT, unused).await?;
        on_disk(move || {
            let incomplete = || io::Error::other("a commit was in progress");
            let file = replica.into_file().ok_or_else(incomplete)?;
            fs::create_dir_all(&self.0)?;
            fs::rename(file, self.0.join(version.to_string()))
        })
        .await
    }

    /// Moves the copy to `target` if it has this version and size, and otherwise removes it. Blocks.
    pub(super) fn take(&self, (version, size): (u64, u64), target: &Path) -> bool {
        let file = self.0.join(version.to_string());
        let is_taken = file.metadata().is_ok_and(|file| file.len() == size)
            && fs::rename(file, target).is_ok();
        // What cannot be removed now expires.
        let _ = fs::remove_dir_all(&self.0);
        is_taken
    }

    /// Removes the copies of all databases, to free disk space. Blocks.
    pub(super) fn remove_all(&self) {
        let _ = self.0.parent().map(fs::remove_dir_all);
    }
}
