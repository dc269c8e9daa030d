//! Directories of the host that guests see.

use crate::StartError;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::any::Any;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wasmtime_wasi::filesystem::WasiFilesystemCtx;
use wasmtime_wasi::{FsPerms, WasiCtx};

/// A directory of the host that the guest may see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// The directory on the host. It is opened when a sandbox of the container starts; the guest cannot leave
    /// it by `..` or by links.
    pub host: HostDir,
    /// Its absolute path in the guest.
    pub guest: String,
    /// Refuse every change.
    pub read_only: bool,
}

impl Mount {
    fn fail(&self, reason: String) -> StartError {
        StartError::Mount {
            host: self.host.path().to_owned(),
            guest: self.guest.clone(),
            reason,
        }
    }
}

/// Makes a directory, or finds it made.
type Make = dyn Fn(&Path) -> io::Result<()> + Send + Sync;

/// Somebody who fills a directory no sooner than a sandbox is about to look into it: most servers start long before their
/// first request, and many never get one.
pub trait Filler: Send + Sync {
    /// Resolves when everything is there, or soon with a sentence about what is not. `None` if it has been there before, or was
    /// missing a moment ago. Awaited on the threads that run guests.
    fn fill(&self) -> Option<BoxFuture<'_, Result<(), String>>>;
}

/// Where a directory is, and what has to stay for it to be there: an open handle if the path resolves through one,
/// or whoever removes it in the end. Clones share that.
#[derive(Clone)]
pub struct HostDir {
    path: PathBuf,
    make: Option<Arc<Make>>,
    filler: Option<Arc<dyn Filler>>,
    _keep: Option<Arc<dyn Any + Send + Sync>>,
}

impl HostDir {
    /// A path that is good for as long as `keep` is not dropped.
    pub fn kept(path: impl Into<PathBuf>, keep: impl Any + Send + Sync) -> Self {
        Self::from(path).keeping(keep)
    }

    /// The same, which also keeps something for as long as it is there.
    #[must_use]
    pub fn keeping(self, keep: impl Any + Send + Sync) -> Self {
        Self {
            _keep: Some(Arc::new(keep)),
            ..self
        }
    }

    /// A directory that is made when somebody is about to look into it. `make` may be called again, and at the same
    /// time.
    pub fn made(
        path: impl Into<PathBuf>,
        make: impl Fn(&Path) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        Self {
            make: Some(Arc::new(make)),
            ..Self::from(path)
        }
    }

    /// A directory that somebody fills before the first sandbox looks into it.
    pub fn filled(path: impl Into<PathBuf>, filler: Arc<dyn Filler>) -> Self {
        Self {
            filler: Some(filler),
            ..Self::from(path)
        }
    }

    /// Waits until what is in it is there, for who looks into it from outside of a sandbox.
    ///
    /// # Errors
    /// A sentence about what could not be written.
    pub async fn fill(&self) -> Result<(), String> {
        match self.filler.as_ref().and_then(|filler| filler.fill()) {
            Some(filling) => filling.await,
            None => Ok(()),
        }
    }

    /// Whether it is there when its container starts.
    fn is_there(&self) -> bool {
        self.make.is_none() && self.filler.is_none()
    }

    /// One that is made like this one in another place; `None` if this one is not made when it is needed.
    pub fn made_again(&self, path: impl Into<PathBuf>) -> Option<Self> {
        let make = self.make.clone()?;
        Some(Self {
            make: Some(make),
            ..Self::from(path)
        })
    }

    /// The path. Of a directory that is made when it is needed, there may be nothing yet.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path, with the directory there.
    ///
    /// # Errors
    /// When it cannot be made.
    pub fn ready(&self) -> io::Result<&Path> {
        if let Some(make) = &self.make {
            make(&self.path)?;
        }
        Ok(&self.path)
    }
}

impl<P: Into<PathBuf>> From<P> for HostDir {
    fn from(path: P) -> Self {
        Self {
            path: path.into(),
            make: None,
            filler: None,
            _keep: None,
        }
    }
}

impl fmt::Debug for HostDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl PartialEq for HostDir {
    fn eq(&self, other: &Self) -> bool {
        self.path == other.path
    }
}

impl Eq for HostDir {}

/// The directories that a container sees: open while it has sandboxes, and for a while after that. Of ten thousand pods
/// most are idle, and a process may have only so many files open.
pub(crate) struct Files {
    mounts: Arc<[Mount]>,
    open: Mutex<Option<WasiFilesystemCtx>>,
}

impl Files {
    /// Tries whether all that is there can be opened.
    ///
    /// # Errors
    /// [`StartError::Mount`] for the first that cannot.
    pub(crate) fn new(mounts: Arc<[Mount]>) -> Result<Self, StartError> {
        open(mounts.iter().filter(|mount| mount.host.is_there()))?;
        Ok(Self {
            mounts,
            open: Mutex::default(),
        })
    }

    /// Waits until everything is there that the next sandbox may look at. Returns what is not: it goes without that, since most
    /// servers never look.
    pub(crate) async fn filled(&self) -> Vec<StartError> {
        let mut missing = Vec::new();
        for mount in &*self.mounts {
            if let Err(reason) = mount.host.fill().await {
                missing.push(mount.fail(reason));
            }
        }
        if self.mounts.iter().any(|mount| mount.host.make.is_some()) && self.open.lock().is_none() {
            // Creating a root may copy an image's files. `get` reports a failure.
            let mounts = Arc::clone(&self.mounts);
            let create = move || mounts.iter().for_each(|mount| drop(mount.host.ready()));
            let _ = tokio::task::spawn_blocking(create).await;
        }
        missing
    }

    /// For one more sandbox.
    ///
    /// # Errors
    /// [`StartError::Mount`] for the first that cannot be opened.
    pub(crate) fn get(&self) -> Result<WasiFilesystemCtx, StartError> {
        let mut kept = self.open.lock();
        if let Some(files) = &*kept {
            return Ok(files.clone());
        }
        let (files, whole) = open(&*self.mounts)?;
        *kept = whole.then(|| files.clone());
        Ok(files)
    }

    /// Lets go of them. Sandboxes keep what they have.
    pub(crate) fn close(&self) {
        *self.open.lock() = None;
    }
}

impl Clone for Files {
    fn clone(&self) -> Self {
        Self {
            mounts: Arc::clone(&self.mounts),
            open: Mutex::default(),
        }
    }
}

/// Also returns whether all of them are there: one that is made only now may find the disk full, and one that somebody fills may
/// not have been. Programs that have no use for it go on, and others fail where they look.
fn open<'a>(
    mounts: impl IntoIterator<Item = &'a Mount>,
) -> Result<(WasiFilesystemCtx, bool), StartError> {
    let mut builder = WasiCtx::builder();
    let mut whole = true;
    for mount in mounts {
        if mount.host.filler.is_some() && !mount.host.path().is_dir() {
            whole = false;
            continue;
        }
        let permissions = if mount.read_only {
            FsPerms::ReadOnly
        } else {
            FsPerms::ReadWrite
        };
        let path = match mount.host.ready() {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                whole = false;
                continue;
            }
            ready => ready.map_err(|e| mount.fail(e.to_string()))?,
        };
        builder
            .preopened_dir(path, &mount.guest, permissions)
            .map_err(|error| mount.fail(crate::error::wasmtime_chain(&error)))?;
    }
    Ok((std::mem::take(builder.build().filesystem()), whole))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_made_and_opened_when_a_sandbox_needs_them() {
        let root = tempfile::tempdir().unwrap();
        let handles = || {
            let links = std::fs::read_dir("/proc/self/fd").unwrap();
            let links = links.filter_map(|link| std::fs::read_link(link.unwrap().path()).ok());
            links.filter(|path| path.starts_with(root.path())).count()
        };
        let layer = root.path().join("layer");
        let mounts = [
            ("/data", HostDir::from(root.path())),
            (
                "/",
                HostDir::made(&layer, |path| std::fs::create_dir_all(path.join("tmp"))),
            ),
        ];
        let mounts = mounts.map(|(guest, host)| Mount {
            host,
            guest: guest.to_owned(),
            read_only: false,
        });
        let files = Files::new(mounts.into()).unwrap();
        assert!(!layer.exists() && handles() == 0);
        let sandbox = files.get().unwrap();
        assert!(layer.join("tmp").exists());
        drop(sandbox);
        assert_eq!(handles(), 2, "the next one finds them open");
        files.close();
        assert_eq!(handles(), 0);
        assert!(files.get().is_ok());

        let none = Mount {
            host: root.path().join("none").into(),
            guest: "/none".to_owned(),
            read_only: false,
        };
        let refused = Files::new([none].into()).map(drop).unwrap_err();
        assert!(refused.to_string().contains("at /none: "), "{refused}");
    }

    #[test]
    fn on_a_full_disk_a_sandbox_goes_without_what_would_have_to_be_made() {
        let root = tempfile::tempdir().unwrap();
        let full = Arc::new(std::sync::atomic::AtomicBool::new(true));
        let is_full = full.clone();
        let make = move |path: &Path| match is_full.load(std::sync::atomic::Ordering::Relaxed) {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => std::fs::create_dir(path),
        };
        let mount = Mount {
            host: HostDir::made(root.path().join("layer"), make),
            guest: "/".to_owned(),
            read_only: false,
        };
        let files = Files::new([mount].into()).unwrap();
        assert!(files.get().is_ok() && files.open.lock().is_none());
        full.store(false, std::sync::atomic::Ordering::Relaxed);
        assert!(files.get().is_ok() && files.open.lock().is_some());
    }

    /// Makes the directory when asked for the second time.
    struct Second(PathBuf, std::sync::atomic::AtomicUsize);

    impl Filler for Second {
        fn fill(&self) -> Option<BoxFuture<'_, Result<(), String>>> {
            let times = self.1.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            let filled = match times {
                0 => Err("not yet".to_owned()),
                1 => std::fs::create_dir(&self.0).map_err(|error| error.to_string()),
                _ => return None,
            };
            Some(Box::pin(std::future::ready(filled)))
        }
    }

    #[tokio::test]
    async fn directories_are_filled_before_the_first_sandbox_looks_into_them() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("tokens");
        let mount = Mount {
            host: HostDir::filled(&dir, Arc::new(Second(dir.clone(), Default::default()))),
            guest: "/tokens".to_owned(),
            read_only: true,
        };
        let files = Files::new([mount].into()).unwrap();
        let missing = files.filled().await.pop().unwrap().to_string();
        assert!(missing.ends_with("at /tokens: not yet"), "{missing}");
        assert!(files.get().is_ok() && files.open.lock().is_none());
        for _ in 0..2 {
            assert!(files.filled().await.is_empty());
            assert!(files.get().is_ok() && files.open.lock().is_some());
        }
    }
}
