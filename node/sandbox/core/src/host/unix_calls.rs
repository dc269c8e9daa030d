//! `euston:files/unix`, as `wit/files.wit` defines it. Linked by hand, because generated bindings would need a copy of `wasi:filesystem`.

use super::arguments;
use super::space::Room;
use super::unix::locks::Locks;
use super::unix::{Open, directory_locks, metadata};
use crate::cpu::file_calls::run_blocking;
use crate::state::Guest;
use euston_platform::locks::{END, Kind};
use rustix::io::Errno;
use std::io;
use std::ops::Range;
use wasmtime::component::{ComponentType, Lift, Linker, Lower, Resource};
use wasmtime_wasi::filesystem::Descriptor;

#[derive(ComponentType, Lower)]
#[component(record)]
struct Identity {
    uid: u32,
    gid: u32,
    name: String,
}

#[derive(Clone, Copy, ComponentType, Lift, Lower)]
#[component(enum)]
#[repr(u8)]
enum LockKind {
    #[component(name = "unlocked")]
    Unlocked,
    #[component(name = "shared")]
    Shared,
    #[component(name = "exclusive")]
    Exclusive,
}

impl From<LockKind> for Kind {
    fn from(kind: LockKind) -> Self {
        match kind {
            LockKind::Unlocked => Self::Unlocked,
            LockKind::Shared => Self::Shared,
            LockKind::Exclusive => Self::Exclusive,
        }
    }
}

#[derive(Clone, Copy, PartialEq, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
enum LockOwner {
    #[component(name = "process")]
    Process,
    #[component(name = "open-file")]
    #[allow(dead_code, reason = "only guests construct it")]
    OpenFile,
}

#[derive(Clone, Copy, ComponentType, Lift, Lower)]
#[component(record)]
struct LockedRange {
    start: u64,
    length: u64,
    kind: LockKind,
}

impl LockedRange {
    fn new((bytes, kind): (Range<u64>, Kind)) -> Self {
        Self {
            start: bytes.start,
            length: if bytes.end == END {
                0
            } else {
                bytes.end - bytes.start
            },
            kind: match kind {
                Kind::Shared => LockKind::Shared,
                Kind::Exclusive => LockKind::Exclusive,
                _ => LockKind::Unlocked,
            },
        }
    }

    fn bytes(self) -> Result<Range<u64>, Errno> {
        match self.start.saturating_add(self.length) {
            _ if self.start >= END => Err(Errno::INVAL),
            _ if self.length == 0 => Ok(self.start..END),
            end @ ..=END => Ok(self.start..end),
            _ => Err(Errno::OVERFLOW),
        }
    }
}

/// The number of an error on Linux. macOS has the same ones up to 34, except for `EAGAIN`.
fn errno(error: io::Error) -> u32 {
    match Errno::from_io_error(&error) {
        Some(Errno::AGAIN) => 11,
        Some(Errno::NAMETOOLONG) => 36,
        Some(Errno::NOLCK) => 37,
        Some(Errno::LOOP) => 40,
        Some(Errno::OVERFLOW) => 75,
        Some(Errno::NOTSUP) => 95,
        Some(Errno::DQUOT) => 122,
        Some(other) if other.raw_os_error() <= 34 => other.raw_os_error().cast_unsigned(),
        // The path leaves its mount.
        None if error.kind() == io::ErrorKind::PermissionDenied => 1,
        None if error.kind() == io::ErrorKind::InvalidInput => 22,
        _ => 5,
    }
}

fn with_locks<T: Send + 'static, F: FnOnce(&mut Locks) -> io::Result<T> + Send + 'static>(
    guest: &mut Guest,
    call: F,
) -> impl Future<Output = io::Result<T>> + use<T, F> {
    let locks = guest.locks();
    run_blocking(move || call(&mut locks.lock()))
}

#[inline]
pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut unix = linker.instance("euston:files/unix@0.1.0")?;
    unix.func_wrap("user", |mut store, (): ()| {
        let guest = store.data_mut();
        guest.creation_modes.get_or_insert_default();
        let (uid, gid) = guest.services.user;
        let name = match uid {
            0 => "root",
            65_534 => "nobody",
            _ => "app",
        };
        let name = name.to_owned();
        Ok((Identity { uid, gid, name },))
    })?;
    unix.func_wrap(
        "set-creation-modes",
        |mut store, (file, directory): (u32, u32)| {
            let modes = store.data_mut().creation_modes.get_or_insert_default();
            (modes.file, modes.directory) = (file, directory);
            Ok(())
        },
    )?;
    macro_rules! define {
        ($name:literal, $guest:ident, $handle:ident, $open:ident, ($($argument:ident: $type:ty),*) => $body:expr) => {
            unix.func_wrap_async($name, |mut store, ($handle, $($argument,)*): (Resource<Descriptor>, $($type,)*)| {
                Box::new(async move {
                    let $guest = store.data_mut();
                    $guest.creation_modes.get_or_insert_default();
                    let _memory = arguments::charge(&$guest.limits, 0 $(+ arguments::length(&$argument))*)?;
                    let $open: Open = $guest.open(&$handle)?;
                    Ok(($body.await.map_err(errno),))
                })
            })?;
        };
    }
    define!("stat", guest, handle, base, (path: String, follows_link: bool) => {
        run_blocking(move || metadata::stat(&base, &path, follows_link))
    });
    define!("set-mode", guest, handle, base, (path: String, mode: u32) => {
        run_blocking(move || metadata::set_mode(&base, &path, mode))
    });
    define!("space", guest, handle, base, () => {
        let space = guest.space(&handle);
        let room = match space {
            Some(space) => space.room().await,
            None => Room::UNLIMITED,
        };
        run_blocking(move || metadata::capacity(&base, room))
    });
    define!("file-system-type", guest, handle, base, () => {
        run_blocking(move || metadata::file_system_type(&base))
    });
    define!("lock", guest, handle, file, (kind: LockKind) => {
        with_locks(guest, move |locks| locks.lock(&file, kind.into()))
    });
    define!("lock-range", guest, handle, file, (owner: LockOwner, range: LockedRange) => {
        with_locks(guest, move |locks| {
            locks.lock_range(&file, owner == LockOwner::Process, range.bytes()?, range.kind.into())
        })
    });
    define!("find-lock", guest, handle, file, (owner: LockOwner, range: LockedRange) => {
        with_locks(guest, move |locks| {
            let found = locks.find(&file, owner == LockOwner::Process, range.bytes()?, range.kind.into());
            found.map(LockedRange::new)
        })
    });
    define!("clear-directory-lock", guest, handle, base, (path: String) => {
        run_blocking(move || directory_locks::clear(&base, &path))
    });
    Ok(())
}
