//! The file operations of WASI that can use disk space, within the [`Space`] of their mount.
//!
//! [`p1`], [`p2`] and [`p3`] replace wasmtime's definitions of them. Most reserve the space and then call wasmtime's.

mod entries;
pub(crate) mod p1;
pub(super) mod p2;
pub(super) mod p3;

pub(crate) use entries::{CreationModes, open_at};

use super::space::{Growth, Reservation, Space, no_space};
use super::unix::locks::Locks;
use super::unix::{Open, Sharing};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use tokio::task::spawn_blocking;
use wasmtime::component::{Resource, ResourceTable, ResourceTableError};
use wasmtime_wasi::filesystem::{Descriptor, WasiFilesystemCtx, WasiFilesystemCtxView};

type Handle = Resource<Descriptor>;

/// An open file or directory whose growth is limited.
#[derive(Clone)]
struct Target {
    file: Arc<File>,
    space: Arc<dyn Space>,
    /// The locks of a killed guest hold until its last write has ended.
    _locks: Option<Arc<Mutex<Locks>>>,
}

fn file_of(descriptor: &Descriptor) -> &Arc<File> {
    match descriptor {
        Descriptor::File(file) => &file.file,
        Descriptor::Dir(dir) => &dir.dir,
    }
}

impl Target {
    fn new(file: Arc<File>, space: Arc<dyn Space>) -> Self {
        Self {
            file,
            space,
            _locks: None,
        }
    }

    /// The target for what was opened in this directory.
    fn child(self, descriptor: &Descriptor) -> Self {
        let file = file_of(descriptor).clone();
        let space = match descriptor {
            Descriptor::Dir(_) => self.space,
            Descriptor::File(_) => self.space.opened(&file).unwrap_or(self.space),
        };
        Self::new(file, space)
    }

    /// Begins to write all of `bytes` at `offset`, or at the file's end.
    fn write(&self, offset: Option<u64>, bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        crate::cpu::file_calls::record();
        let target = self.clone();
        let attempt = spawn_blocking(move || {
            let growth = Growth::of_write(&target.file, offset, bytes.len() as u64)?;
            match target.space.try_reserve(growth) {
                Some(reserved) => target
                    .write_reserved(offset, &bytes, reserved)
                    .map(|()| None),
                None => Ok(Some((target, growth, bytes))),
            }
        });
        Box::pin(async move {
            let Some((target, growth, bytes)) = attempt.await?? else {
                return Ok(());
            };
            let reserved = target.space.reserve(growth).await?;
            spawn_blocking(move || target.write_reserved(offset, &bytes, reserved)).await?
        })
    }

    fn write_reserved(
        &self,
        offset: Option<u64>,
        mut bytes: &[u8],
        _reserved: Reservation,
    ) -> io::Result<()> {
        if let Some(offset) = offset {
            return self.file.write_all_at(bytes, offset);
        }
        while !bytes.is_empty() {
            match euston_platform::files::append(&self.file, bytes)? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => bytes = &bytes[written..],
            }
        }
        Ok(())
    }
}

/// Reserves the space for the entry `path` of a directory. One that exists needs none, so that it can be truncated.
async fn reserve_entry(dir: Option<Target>, path: &str) -> io::Result<Option<Reservation>> {
    let Some(Target { file, space, .. }) = dir else {
        return Ok(None);
    };
    if let Some(reserved) = space.try_reserve(Growth::ENTRY) {
        return Ok(Some(reserved));
    }
    let (dir, path) = (
        cap_std::fs::Dir::from_std_file(file.try_clone()?),
        path.to_owned(),
    );
    if spawn_blocking(move || dir.exists(path)).await? {
        return Ok(None);
    }
    space
        .reserve_measured(Growth::ENTRY)
        .await
        .map(Some)
        .ok_or_else(no_space)
}

/// Checks that a file of the new size would fit. Its holes are counted again when they are written.
async fn check_size(file: Option<Target>, size: u64) -> io::Result<()> {
    // The system rejects a size that no file can have, with the error that guests expect.
    let Some(Target { file, space, .. }) = file.filter(|_| i64::try_from(size).is_ok()) else {
        return Ok(());
    };
    let growth = Growth::new(size.saturating_sub(file.metadata()?.len()), 0);
    space.reserve(growth).await.map(drop)
}

/// Checks that a file may be renamed or linked from one directory to another.
fn check_move<E>(from: Option<&Target>, to: Option<&Target>, cross_device: E) -> Result<(), E> {
    let boundary = |dir: Option<&Target>| dir?.space.boundary();
    match boundary(from) == boundary(to) {
        true => Ok(()),
        false => Err(cross_device),
    }
}

/// What a descriptor inherits from its mount.
type Origin = (Option<Arc<dyn Space>>, Sharing);

/// The spaces of a sandbox's descriptors.
#[derive(Clone, Default)]
pub(crate) struct Spaces {
    /// The directories of the mounts, in order. They stay open for as long as the sandbox exists.
    mounts: Arc<[(RawFd, Option<Target>, Sharing)]>,
    /// By handle. An entry is replaced when its handle is used again.
    opened: BTreeMap<u32, Origin>,
}

impl Spaces {
    /// `spaces` has an element for each directory of `ctx`.
    pub(super) fn new(ctx: &mut WasiFilesystemCtx, spaces: Vec<Origin>) -> wasmtime::Result<Self> {
        use wasmtime_wasi::p2::bindings::filesystem::preopens::Host;
        let table = &mut ResourceTable::new();
        let handles = Host::get_directories(&mut WasiFilesystemCtxView { ctx, table })?;
        let mounts = handles
            .iter()
            .zip(spaces)
            .map(|((handle, _), (space, sharing))| {
                let file = file_of(table.get(handle)?).clone();
                Ok((
                    file.as_raw_fd(),
                    space.map(|space| Target::new(file, space)),
                    sharing,
                ))
            });
        Ok(Self {
            mounts: mounts.collect::<wasmtime::Result<_>>()?,
            opened: BTreeMap::new(),
        })
    }
}

impl crate::state::Guest {
    fn target(&self, handle: &Handle) -> Option<Target> {
        let file = file_of(self.table.get(handle).ok()?).clone();
        let mut mounts = self.spaces.mounts.iter();
        if let Some((_, mount, _)) = mounts.find(|(fd, ..)| *fd == file.as_raw_fd()) {
            return mount.clone();
        }
        let space = self.spaces.opened.get(&handle.rep())?.0.clone()?;
        Some(Target {
            file,
            space,
            _locks: self.locks.clone(),
        })
    }

    pub(super) fn space(&self, handle: &Handle) -> Option<Arc<dyn Space>> {
        Some(self.target(handle)?.space)
    }

    pub(super) fn open(&self, handle: &Handle) -> Result<Open, ResourceTableError> {
        let (file, access, permissions) = match self.table.get(handle)? {
            Descriptor::File(file) => (&file.file, file.open_mode, file.perms),
            Descriptor::Dir(dir) => (&dir.dir, dir.open_mode, dir.perms),
        };
        let mount = self
            .spaces
            .mounts
            .iter()
            .find(|(fd, ..)| *fd == file.as_raw_fd());
        let sharing = match mount {
            Some((.., sharing)) => Some(sharing),
            None => self
                .spaces
                .opened
                .get(&handle.rep())
                .map(|(_, sharing)| sharing),
        };
        Ok(Open {
            file: file.clone(),
            access,
            is_read_only: permissions.write_not_permitted(),
            is_mount: mount.is_some(),
            sharing: sharing.cloned().unwrap_or_default(),
        })
    }

    /// `None` also for a directory, for which wasmtime has the error.
    fn file_target(&self, handle: &Handle) -> Option<Target> {
        let is_file = matches!(self.table.get(handle), Ok(Descriptor::File(_)));
        self.target(handle).filter(|_| is_file)
    }

    fn note_opened(&mut self, dir: Option<Target>, sharing: Sharing, handle: &Handle) {
        // A stream that is created before the first lock must refer to it too.
        self.locks();
        let target = dir.and_then(|dir| Some(dir.child(self.table.get(handle).ok()?)));
        self.spaces
            .opened
            .insert(handle.rep(), (target.map(|target| target.space), sharing));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Full;

    impl Space for Full {
        fn try_reserve(&self, _: Growth) -> Option<Reservation> {
            None
        }

        fn reserve_measured(&self, _: Growth) -> BoxFuture<'_, Option<Reservation>> {
            Box::pin(std::future::ready(None))
        }

        fn opened(&self, _: &Arc<File>) -> Option<Arc<dyn Space>> {
            None
        }

        fn boundary(&self) -> Option<usize> {
            None
        }
    }

    #[tokio::test]
    async fn a_size_that_no_file_can_have_is_not_reported_as_a_full_disk() {
        let file = Arc::new(tempfile::tempfile().unwrap());
        let target = || {
            let (file, space) = (file.clone(), Arc::new(Full));
            Some(Target::new(file, space))
        };
        assert!(check_size(target(), u64::MAX >> 1).await.is_err());
        assert!(check_size(target(), u64::MAX).await.is_ok());
        assert!(file.set_len(u64::MAX).is_err());
    }
}
