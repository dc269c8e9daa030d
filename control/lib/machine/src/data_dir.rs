//! The folder that a cluster, or one machine of it, keeps its data in.

use std::fs::{self, TryLockError};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::{kubeconfig, permissions};

/// A process that was killed holds its lock until the kernel has freed its memory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_RETRY: Duration = Duration::from_millis(50);

/// A data directory: the user's, which stays, or a temporary one, which goes when this is dropped.
pub struct DataDir {
    path: PathBuf,
    temporary: Option<TempDir>,
    /// The open directory, while this process has locked it.
    locked: Option<fs::File>,
}

impl DataDir {
    /// Creates the directory, or uses the existing one. If `wanted` is `None`, creates a temporary
    /// one whose name starts with `temporary`.
    ///
    /// # Errors
    /// When it cannot be created or is not a folder.
    pub fn open(wanted: Option<&Path>, temporary: &str) -> anyhow::Result<Self> {
        let Some(path) = wanted else {
            let temporary = tempfile::Builder::new()
                .prefix(temporary)
                .permissions(fs::Permissions::from_mode(0o700))
                .tempdir()
                .context("cannot create a temporary data directory; name one with --data-dir")?;
            return Ok(Self {
                path: temporary.path().to_path_buf(),
                temporary: Some(temporary),
                locked: None,
            });
        };
        let context = || format!("cannot use the data directory {}", path.display());
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .with_context(context)?;
        // Absolute, because the path is printed and written into files that are read from other
        // directories.
        let path = fs::canonicalize(path).with_context(context)?;
        Ok(Self {
            path,
            temporary: None,
            locked: None,
        })
    }

    /// Takes the directory for this process until the value is dropped, and makes it private. The kernel releases the
    /// lock of a process that was killed.
    ///
    /// # Errors
    /// When another process holds it for longer than [`LOCK_TIMEOUT`].
    pub async fn lock(self) -> anyhow::Result<Self> {
        let locked = self.acquire().await?;
        permissions::restrict(&locked.path, permissions::OF_CLUSTER);
        Ok(locked)
    }

    /// The same for a directory that may also be the user's, such as the working directory. If it has other content, it keeps
    /// its mode.
    ///
    /// # Errors
    /// Also when it holds no cluster, but an entry with a name that a cluster uses.
    pub async fn lock_shared_with_user(self) -> anyhow::Result<Self> {
        let locked = self.acquire().await?;
        let path = &locked.path;
        let context = || format!("cannot read the data directory {}", path.display());
        let (mut own, mut has_other) = (Vec::new(), false);
        for entry in fs::read_dir(path).with_context(context)? {
            let name = entry.with_context(context)?.file_name();
            let mut known = permissions::OF_CLUSTER.iter();
            match known.find(|known| name == **known) {
                Some(known) => own.push(*known),
                None => has_other = true,
            }
        }
        own.sort_unstable();
        let has_store = ["LOCK", "MEMBER"].map(|file| locked.store().join(file).is_file());
        if !own.is_empty() && !has_store.contains(&true) {
            bail!(
                "{} is not the data directory of a cluster, and a new one would overwrite {}; choose a new or empty \
                 directory with --data-dir",
                path.display(),
                own.join(", ")
            );
        }
        match has_other {
            true => permissions::restrict_entries(path, permissions::OF_CLUSTER),
            false => permissions::restrict(path, permissions::OF_CLUSTER),
        }
        Ok(locked)
    }

    /// Only takes the directory.
    pub async fn acquire(mut self) -> anyhow::Result<Self> {
        let context = || format!("cannot lock the data directory {}", self.path.display());
        let directory = fs::File::open(&self.path).with_context(context)?;
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match directory.try_lock() {
                Ok(()) => break,
                Err(TryLockError::Error(e)) => return Err(e).with_context(context),
                Err(TryLockError::WouldBlock) if Instant::now() >= deadline => bail!(
                    "the data directory {} is in use by another Euston process; stop that process, or choose \
                     another directory with --data-dir",
                    self.path.display()
                ),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_RETRY).await,
            }
        }
        self.locked = Some(directory);
        Ok(self)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    pub fn pki(&self) -> PathBuf {
        self.path.join("pki")
    }

    pub fn store(&self) -> PathBuf {
        self.path.join("store")
    }

    pub fn images(&self) -> PathBuf {
        self.path.join("images")
    }

    pub fn code_cache(&self) -> PathBuf {
        self.path.join("code")
    }

    pub fn node(&self, name: &str) -> PathBuf {
        self.path.join("nodes").join(name)
    }

    pub fn tokens(&self) -> PathBuf {
        self.path.join("tokens")
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.path.join(kubeconfig::FILE)
    }

    /// Removes a temporary folder and says if that fails.
    pub fn close(self) {
        if let Some(temporary) = self.temporary
            && let Err(e) = temporary.close()
        {
            tracing::warn!(
                "cannot remove the temporary directory {}: {e}",
                self.path.display()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_place_goes_and_a_named_one_stays() {
        let temporary = DataDir::open(None, "euston-test-").unwrap();
        let path = temporary.path().to_path_buf();
        assert!(temporary.is_temporary() && path.is_dir());
        temporary.close();
        assert!(!path.exists());

        let dir = tempfile::tempdir().unwrap();
        let named = DataDir::open(Some(&dir.path().join("a/b")), "").unwrap();
        let path = named.path().to_path_buf();
        assert!(path.is_absolute() && !named.is_temporary());
        named.close();
        assert!(path.is_dir());

        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        let error = DataDir::open(Some(&file), "")
            .map(|_| ())
            .unwrap_err()
            .to_string();
        assert!(error.contains("cannot use the data directory"), "{error}");
    }
}
