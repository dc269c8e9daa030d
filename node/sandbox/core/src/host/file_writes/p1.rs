//! WASI 0.1. wasmtime's table of descriptor numbers is private, so [`Descriptors`] follows the calls that change it.

use super::{Handle, Spaces, Target, check_move, check_size, reserve_entry};
use crate::host::arguments;
use crate::host::space::{Growth, Reservation, Space};
use crate::host::wasip1::WASI_P1;
use crate::state::Limited;
use crate::state::ModuleGuest;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::{Arc, Weak};
use wasmtime::{AsContextMut, Caller, Extern, Linker};
use wasmtime_wasi::WasiView;
use wasmtime_wasi::p1::types::{Ciovec, Errno, Fdflags, Oflags};
use wasmtime_wasi::p1::wasi_snapshot_preview1::{self as abi, WasiSnapshotPreview1};
use wiggle::{GuestMemory, GuestPtr};

/// The number of the first mount, after the standard streams.
const FIRST_MOUNT: i32 = 3;
/// No system accepts a longer path.
const PATH_BYTES_MAX: u32 = 4096;
/// Empty buffers before the first that is written: POSIX's `IOV_MAX`.
const BUFFERS_MAX: u32 = 1024;

/// The descriptors whose growth is limited, by number.
#[derive(Default)]
pub(crate) struct Descriptors(BTreeMap<i32, Open>);

struct Open {
    /// Weak, so that closing needs no hook.
    file: Weak<File>,
    space: Arc<dyn Space>,
    appends: bool,
}

impl Descriptors {
    pub(crate) fn new(spaces: &Spaces) -> Self {
        let mut all = Self::default();
        for (fd, (_, target, _)) in (FIRST_MOUNT..).zip(&*spaces.mounts) {
            all.set(fd, target.clone(), false);
        }
        all
    }

    fn get(&self, fd: i32) -> Option<Target> {
        let open = self.0.get(&fd)?;
        Some(Target::new(open.file.upgrade()?, open.space.clone()))
    }

    fn appends(&self, fd: i32) -> bool {
        self.0.get(&fd).is_some_and(|open| open.appends)
    }

    fn set(&mut self, fd: i32, target: Option<Target>, appends: bool) {
        match target {
            Some(Target { file, space, .. }) => {
                let file = Arc::downgrade(&file);
                self.0.insert(
                    fd,
                    Open {
                        file,
                        space,
                        appends,
                    },
                )
            }
            None => self.0.remove(&fd),
        };
    }
}

fn has_append(flags: i32) -> bool {
    flags & i32::from(Fdflags::APPEND.bits()) != 0
}

/// Empty if it is invalid, which wasmtime then reports.
fn path(memory: &GuestMemory<'_>, start: i32, length: i32) -> String {
    let text = GuestPtr::<str>::new((
        start.cast_unsigned(),
        length.cast_unsigned().min(PATH_BYTES_MAX),
    ));
    memory.as_cow_str(text).unwrap_or_default().into_owned()
}

/// Reserves the space, and the memory of wasmtime's copy, for a write at `offset`, or at the file's position. wasmtime writes the first buffer that has data.
async fn reserve_write(
    guest: &mut ModuleGuest,
    memory: &mut GuestMemory<'_>,
    fd: i32,
    (buffers, count): (i32, i32),
    offset: Option<u64>,
) -> io::Result<Option<(Reservation, Option<crate::limits::Reservation>)>> {
    let Some(Target { file, space, .. }) = guest.descriptors.get(fd) else {
        return Ok(None);
    };
    let count = count.cast_unsigned();
    let buffers = GuestPtr::<[Ciovec]>::new((buffers.cast_unsigned(), count.min(BUFFERS_MAX)));
    let length =
        |buffer: Result<GuestPtr<Ciovec>, _>| Some(memory.read(buffer.ok()?).ok()?.buf_len);
    let bytes = match buffers.iter().map_while(length).find(|length| *length > 0) {
        None if count > BUFFERS_MAX => return Err(io::ErrorKind::InvalidInput.into()),
        length => length.unwrap_or(0),
    };
    let offset = offset.or_else(|| guest.wasi.fd_tell(memory, fd.into()).ok());
    let offset = offset.filter(|_| !guest.descriptors.appends(fd));
    let copy = arguments::charge(guest.limits(), bytes as usize)
        .map_err(|_| io::ErrorKind::OutOfMemory)?;
    let growth = Growth::of_write(file, offset, bytes.into())?;
    Ok(Some((space.reserve(growth).await?, copy)))
}

/// The handle that the next opened file gets: the table reuses the slot that was freed last.
fn next_handle(guest: &mut ModuleGuest, memory: &mut GuestMemory<'_>) -> wasmtime::Result<Handle> {
    let wasi = &mut guest.wasi;
    // The first call of a guest adds the standard streams and the mounts to the table.
    let _ = wasi.fd_tell(memory, 0_u32.into());
    let table = wasi.ctx().table;
    let slot = table.push(())?;
    let handle = Handle::new_borrow(slot.rep());
    table.delete(slot)?;
    Ok(handle)
}

fn errno(error: &io::Error) -> i32 {
    (match error.kind() {
        io::ErrorKind::StorageFull => Errno::Nospc,
        io::ErrorKind::OutOfMemory => Errno::Nomem,
        io::ErrorKind::CrossesDevices => Errno::Xdev,
        io::ErrorKind::InvalidInput => Errno::Inval,
        _ => Errno::Io,
    }) as i32
}

/// The guest and its memory, ready for a call of wasmtime's.
fn enter<'a>(
    caller: &'a mut Caller<'_, ModuleGuest>,
    export: Option<&'a Extern>,
) -> wasmtime::Result<(&'a mut ModuleGuest, GuestMemory<'a>)> {
    let fuel = caller.as_context_mut().hostcall_fuel();
    caller.data_mut().wasi().set_hostcall_fuel(fuel);
    match export {
        Some(Extern::SharedMemory(shared)) => {
            Ok((caller.data_mut(), GuestMemory::Shared(shared.data())))
        }
        Some(Extern::Memory(memory)) => {
            let (bytes, guest) = memory.data_and_store_mut(caller);
            Ok((guest, GuestMemory::Unshared(bytes)))
        }
        _ => wasmtime::bail!("the module exports no memory"),
    }
}

pub(crate) fn link(linker: &mut Linker<ModuleGuest>) -> wasmtime::Result<()> {
    macro_rules! define {
        ($name:ident, |$guest:ident, $memory:ident, $($argument:ident: $type:ty),+| $body:expr) => {
            linker.func_wrap_async(WASI_P1, stringify!($name), |mut caller, ($($argument,)+): ($($type,)+)| {
                Box::new(async move {
                    let export = caller.get_export("memory");
                    let ($guest, mut memory) = enter(&mut caller, export.as_ref())?;
                    let $memory = &mut memory;
                    let code: wasmtime::Result<i32> = $body;
                    code
                })
            })?;
        };
    }
    // Calls wasmtime's function if `$check` succeeds, and keeps its result meanwhile.
    macro_rules! guard {
        ($name:ident, |$guest:ident, $memory:ident, $($argument:ident: $type:ty),+| $check:expr) => {
            define!($name, |$guest, $memory, $($argument: $type),+| {
                let checked = $check;
                match &checked {
                    Ok(_) => abi::$name(&mut $guest.wasi, $memory, $($argument),+).await,
                    Err(error) => Ok(errno(error)),
                }
            });
        };
    }
    guard!(fd_write, |guest,
                      memory,
                      fd: i32,
                      buffers: i32,
                      count: i32,
                      out: i32| {
        reserve_write(guest, memory, fd, (buffers, count), None).await
    });
    guard!(fd_pwrite, |guest,
                       memory,
                       fd: i32,
                       buffers: i32,
                       count: i32,
                       at: i64,
                       out: i32| {
        reserve_write(
            guest,
            memory,
            fd,
            (buffers, count),
            Some(at.cast_unsigned()),
        )
        .await
    });
    guard!(fd_filestat_set_size, |guest, memory, fd: i32, size: i64| {
        check_size(guest.descriptors.get(fd), size.cast_unsigned()).await
    });
    guard!(
        path_create_directory,
        |guest, memory, dir: i32, new: i32, new_len: i32| {
            let path = path(memory, new, new_len);
            guest.unguarded.note(&path);
            reserve_entry(guest.descriptors.get(dir), &path).await
        }
    );
    guard!(path_symlink, |guest,
                          memory,
                          old: i32,
                          old_len: i32,
                          dir: i32,
                          new: i32,
                          new_len: i32| {
        reserve_entry(guest.descriptors.get(dir), &path(memory, new, new_len)).await
    });
    guard!(path_link, |guest,
                       memory,
                       from: i32,
                       lookup: i32,
                       old: i32,
                       old_len: i32,
                       to: i32,
                       new: i32,
                       new_len: i32| {
        let [from, to] = [from, to].map(|fd| guest.descriptors.get(fd));
        let allowed = check_move(
            from.as_ref(),
            to.as_ref(),
            io::Error::from(io::ErrorKind::CrossesDevices),
        );
        allowed.and(reserve_entry(to, &path(memory, new, new_len)).await)
    });
    guard!(path_rename, |guest,
                         memory,
                         from: i32,
                         old: i32,
                         old_len: i32,
                         to: i32,
                         new: i32,
                         new_len: i32| {
        let [from, to] = [from, to].map(|fd| guest.descriptors.get(fd));
        check_move(
            from.as_ref(),
            to.as_ref(),
            io::Error::from(io::ErrorKind::CrossesDevices),
        )
    });
    define!(path_open, |guest,
                        memory,
                        dir: i32,
                        lookup: i32,
                        name: i32,
                        len: i32,
                        open: i32,
                        rights: i64,
                        inherited: i64,
                        flags: i32,
                        out: i32| {
        let target = guest.descriptors.get(dir);
        let created_in = target
            .clone()
            .filter(|_| open & i32::from(Oflags::CREAT.bits()) != 0);
        let _reserved = match reserve_entry(created_in, &path(memory, name, len)).await {
            Ok(reserved) => reserved,
            Err(error) => return Ok(errno(&error)),
        };
        let handle = next_handle(guest, memory)?;
        let code = abi::path_open(
            &mut guest.wasi,
            memory,
            dir,
            lookup,
            name,
            len,
            open,
            rights,
            inherited,
            flags,
            out,
        )
        .await?;
        if code == 0 {
            let fd = memory.read(GuestPtr::<i32>::new(out.cast_unsigned()))?;
            let opened = guest.wasi.ctx().table.get(&handle)?;
            let target = target.map(|dir| dir.child(opened));
            guest.descriptors.set(fd, target, has_append(flags));
        }
        Ok(code)
    });
    define!(fd_renumber, |guest, memory, from: i32, to: i32| {
        let code = abi::fd_renumber(&mut guest.wasi, memory, from, to).await?;
        if code == 0 {
            let all = &mut guest.descriptors;
            all.set(to, all.get(from), all.appends(from));
        }
        Ok(code)
    });
    define!(fd_fdstat_set_flags, |guest, memory, fd: i32, flags: i32| {
        let code = abi::fd_fdstat_set_flags(&mut guest.wasi, memory, fd, flags)?;
        if code == 0 {
            let all = &mut guest.descriptors;
            all.set(fd, all.get(fd), has_append(flags));
        }
        Ok(code)
    });
    Ok(())
}
