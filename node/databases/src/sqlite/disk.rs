//! Checks the disk space for each write of SQLite, which reports a refused one as `SQLITE_FULL`.

#![allow(unsafe_code)] // rusqlite has no interface for replacing a system call

use super::vfs;
use crate::{FileWrite, Reservation};
use rusqlite::ffi;
use std::cell::RefCell;
use std::ffi::{c_int, c_void};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::OnceLock;

/// What copies of replicated databases leave free, or an eighth of a small disk. The data log stops growing earlier, so
/// that rows can still be deleted then.
const COPY_RESERVE_BYTES: u64 = 256 << 20;

type Pwrite = unsafe extern "C" fn(c_int, *const c_void, usize, i64) -> isize;
type AnyCall = unsafe extern "C" fn();
type Check = Box<dyn Fn(&FileWrite<'_>) -> Option<Reservation>>;

static SYSTEM_PWRITE: OnceLock<Pwrite> = OnceLock::new();

thread_local! {
    static CHECK: RefCell<Option<Check>> = const { RefCell::new(None) };
}

/// Sets the check for the calling thread's writes.
pub(super) fn limit_thread(check: Option<Check>) {
    CHECK.set(check);
}

/// Whether a file of a replicated database's copy may extend to `end`.
pub fn copy_fits(file: impl AsFd, end: u64) -> bool {
    let size = rustix::fs::fstat(&file).map_or(0, |stat| stat.st_size.cast_unsigned());
    let is_short = |fs: rustix::fs::StatVfs| {
        let [free, total] = [fs.f_bavail, fs.f_blocks].map(|n| n.saturating_mul(fs.f_frsize));
        total > 0 && free.saturating_sub(end - size) < COPY_RESERVE_BYTES.min(total / 8)
    };
    end <= size || !rustix::fs::fstatvfs(&file).is_ok_and(is_short)
}

/// The free space on a file's disk; unlimited if the file system does not report it.
pub(super) fn free_bytes(file: impl AsFd) -> u64 {
    let known = rustix::fs::fstatvfs(file).ok().filter(|fs| fs.f_blocks > 0);
    known.map_or(u64::MAX, |fs| fs.f_bavail.saturating_mul(fs.f_frsize))
}

unsafe extern "C" fn pwrite(fd: c_int, data: *const c_void, bytes: usize, offset: i64) -> isize {
    // SAFETY: SQLite keeps the file open during the call.
    let file = unsafe { BorrowedFd::borrow_raw(fd) };
    let write = FileWrite {
        file,
        offset: offset.cast_unsigned(),
        bytes: bytes as u64,
        is_journal: &|| vfs::is_journal(file),
    };
    let reservation = CHECK.try_with(|check| check.borrow().as_ref().map(|check| check(&write)));
    match (&reservation, SYSTEM_PWRITE.get()) {
        // SQLite takes a write without progress to mean a full disk.
        (Ok(Some(None)), _) | (_, None) => 0,
        // SAFETY: SQLite's arguments are passed on unchanged.
        (_, Some(system)) => unsafe { system(fd, data, bytes, offset) },
    }
}

/// Replaces the system call with which the Unix VFSs write. Must be called once.
pub(super) fn install() -> Option<()> {
    // SAFETY: built-in VFSs are static. Both calls have the type `Pwrite`, because SQLite is built with 64-bit offsets.
    unsafe {
        let unix = ffi::sqlite3_vfs_find(c"unix".as_ptr());
        let (get, set) = (unix.as_ref()?.xGetSystemCall?, (*unix).xSetSystemCall?);
        let mut names = [c"pwrite".as_ptr(), c"pwrite64".as_ptr()].into_iter();
        let (name, system) = names.find_map(|name| Some((name, get(unix, name)?)))?;
        SYSTEM_PWRITE
            .set(std::mem::transmute::<AnyCall, Pwrite>(system))
            .ok()?;
        let checked = std::mem::transmute::<Pwrite, AnyCall>(pwrite);
        (set(unix, name, Some(checked)) == ffi::SQLITE_OK).then_some(())
    }
}
