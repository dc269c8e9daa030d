//! Directories of the host that guests see.

use super::file_writes::Spaces;
use super::space::{Growth, Reservation, Space};
use super::unix::Sharing;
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

/// Creates a directory unless it exists.
type Make = dyn Fn(&Path) -> io::Result<()> + Send + Sync;

/// Populates a directory just before a sandbox first needs it. Most servers start long before their
/// first request, and many never get one.
pub trait LazyPopulator: Send + Sync {
    /// Resolves when the directory is complete, or promptly with a message about what is missing.
    /// Returns `None` if it was already populated, or if that failed a moment ago. Awaited on the
    /// threads that run guests.
    fn fill(&self) -> Option<BoxFuture<'_, Result<(), String>>>;
}

/// A host directory and a guard that keeps it valid: an open handle that the path resolves through,
/// or a value that removes the directory on drop. Clones share the guard.
#[derive(Clone)]
pub struct HostDir {
    path: PathBuf,
    make: Option<Arc<Make>>,
    filler: Option<Arc<dyn LazyPopulator>>,
    space: Option<Arc<dyn Space>>,
    is_node_wide: bool,
    sharing: Sharing,
    pub(super) owner: Option<(u32, u32)>,
    _keep: Option<Arc<dyn Any + Send + Sync>>,
}

impl HostDir {
    /// A path that stays valid until `keep` is dropped.
    pub fn kept(path: impl Into<PathBuf>, keep: impl Any + Send + Sync) -> Self {
        Self::from(path).keeping(keep)
    }

    /// Sets the guard, which is dropped with the last clone.
    #[must_use]
    pub fn keeping(self, keep: impl Any + Send + Sync) -> Self {
        Self {
            _keep: Some(Arc::new(keep)),
            ..self
        }
    }

    /// Marks it as a directory that the node gives to every container.
    #[doc(hidden)]
    #[must_use]
    pub fn node_wide(mut self) -> Self {
        self.is_node_wide = true;
        self
    }

    /// See [`Self::node_wide`].
    #[doc(hidden)]
    pub fn is_node_wide(&self) -> bool {
        self.is_node_wide
    }

    /// What else can use its files, and so how far their locks reach.
    #[doc(hidden)]
    pub fn sharing_mut(&mut self) -> &mut Sharing {
        &mut self.sharing
    }

    /// Sets the user and the group that guests see as the owner of its files, and as their own.
    #[doc(hidden)]
    pub fn set_owner(&mut self, user: u32, group: u32) {
        self.owner = Some((user, group));
    }

    /// Limits what guests write to it.
    #[doc(hidden)]
    pub fn set_space(&mut self, space: Option<Arc<dyn Space>>) {
        self.space = space;
    }

    /// Its space, if that is limited.
    #[doc(hidden)]
    pub fn space(&self) -> Option<Arc<dyn Space>> {
        self.space.clone()
    }

    /// Reserves the space for creating `path` and its parents, unless it exists. Blocks.
    ///
    /// # Errors
    /// `ENOSPC`, or the directory cannot be opened.
    #[doc(hidden)]
    pub fn reserve_path(&self, path: &Path) -> io::Result<Option<Reservation>> {
        let Some(space) = &self.space else {
            return Ok(None);
        };
        let dir = cap_std::fs::Dir::open_ambient_dir(self.ready()?, cap_std::ambient_authority())?;
        let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !dir.exists(path);
        let files = path.ancestors().take_while(is_missing).count() as u64;
        space
            .blocking_reserve(Growth::new(files * Growth::ENTRY.bytes, files))
            .map(Some)
    }

    /// A directory that is created on first use. `make` may be called repeatedly and concurrently.
    pub fn made(
        path: impl Into<PathBuf>,
        make: impl Fn(&Path) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        Self {
            make: Some(Arc::new(make)),
            ..Self::from(path)
        }
    }

    /// A directory that `filler` populates before the first sandbox uses it.
    pub fn filled(path: impl Into<PathBuf>, filler: Arc<dyn LazyPopulator>) -> Self {
        Self {
            filler: Some(filler),
            ..Self::from(path)
        }
    }

    /// Waits until the directory is populated. For callers that read it from outside a sandbox.
    ///
    /// # Errors
    /// A message about what could not be written.
    pub async fn fill(&self) -> Result<(), String> {
        match self.filler.as_ref().and_then(|filler| filler.fill()) {
            Some(filling) => filling.await,
            None => Ok(()),
        }
    }

    /// Whether the directory is complete when its container starts.
    fn is_there(&self) -> bool {
        self.make.is_none() && self.filler.is_none()
    }

    /// A directory at `path` that is created in the same way; `None` unless this one is created on
    /// first use.
    pub fn made_again(&self, path: impl Into<PathBuf>) -> Option<Self> {
        let make = self.make.clone()?;
        Some(Self {
            make: Some(make),
            space: self.space.clone(),
            owner: self.owner,
            ..Self::from(path)
        })
    }

    /// The path. A directory that is created on first use may not exist yet.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the directory if necessary, and returns its path.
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
            space: None,
            is_node_wide: false,
            sharing: Sharing::default(),
            owner: None,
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

/// Open directories, and their spaces.
type Opened = (WasiFilesystemCtx, Spaces);

/// A container's mounted directories. They are open only while it has sandboxes and shortly
/// afterwards: most of ten thousand pods are idle, and file descriptors are limited.
pub(crate) struct Files {
    mounts: Arc<[Mount]>,
    open: Mutex<Option<Opened>>,
}

impl Files {
    /// Checks that the directories which already exist can be opened.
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

    /// Populates the directories for the next sandbox, and returns the failures. The sandbox starts
    /// despite them, because most servers never read those directories.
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

    /// The open directories for a new sandbox.
    ///
    /// # Errors
    /// [`StartError::Mount`] for the first that cannot be opened.
    pub(crate) fn get(&self) -> Result<Opened, StartError> {
        let mut kept = self.open.lock();
        if let Some(files) = &*kept {
            return Ok(files.clone());
        }
        let (files, whole) = open(&*self.mounts)?;
        *kept = whole.then(|| files.clone());
        Ok(files)
    }

    /// Closes the directories. Running sandboxes keep their handles.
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

/// Also returns whether all directories were opened. Creating one may fail on a full disk, and one
/// may not have been populated. Only programs that use such a directory then fail.
fn open<'a>(mounts: impl IntoIterator<Item = &'a Mount>) -> Result<(Opened, bool), StartError> {
    let mut builder = WasiCtx::builder();
    let (mut whole, mut spaces, mut last) = (true, Vec::new(), None);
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
        let space = mount.host.space().filter(|_| !mount.read_only);
        spaces.push((space, mount.host.sharing.clone()));
        last = Some(mount);
    }
    let mut files = std::mem::take(builder.build().filesystem());
    let spaces = match last {
        Some(mount) => Spaces::new(&mut files, spaces).map_err(|e| mount.fail(e.to_string()))?,
        None => Spaces::default(),
    };
    Ok(((files, spaces), whole))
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

    /// Creates the directory on the second call.
    struct Second(PathBuf, std::sync::atomic::AtomicUsize);

    impl LazyPopulator for Second {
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
