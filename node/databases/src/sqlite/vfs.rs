//! A VFS that confines each thread to one database and its journals, in a directory that a guest may modify.
//!
//! - Paths are not canonicalized, so they keep their directory descriptor. SQLite opens the last component
//!   with `O_NOFOLLOW`.
//! - All other names are refused. A journal can name a super-journal anywhere, which SQLite would delete.
//! - Files without a name are [`temporary`].
//! - It wraps `unix-excl`, which keeps the WAL index on the heap. The default VFS maps a `-shm` file, and
//!   truncating that would end the node with SIGBUS.

#![allow(unsafe_code)] // rusqlite has no interface for defining a VFS

use super::temporary;
use rusqlite::ffi::{self, sqlite3_file, sqlite3_vfs};
use std::cell::RefCell;
use std::ffi::{CStr, c_char, c_int};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

pub(super) const NAME: &CStr = c"confined";

thread_local! {
    static DATABASE: RefCell<Option<Vec<u8>>> = const { RefCell::new(None) };
}

pub(super) fn confine_thread_to(database: &Path) {
    DATABASE.set(Some(database.as_os_str().as_bytes().to_vec()));
}

/// Whether `file` is the rollback journal of this thread's database.
pub(super) fn is_journal(file: std::os::fd::BorrowedFd<'_>) -> bool {
    let path = DATABASE.with_borrow(|database| Some([database.as_deref()?, b"-journal"].concat()));
    let journal = path.and_then(|path| rustix::fs::lstat(path).ok());
    let both = journal.zip(rustix::fs::fstat(file).ok());
    both.is_some_and(|(journal, file)| journal.st_ino == file.st_ino)
}

/// The wrapped VFS, if this thread may use the file `name`.
unsafe fn inner(vfs: *mut sqlite3_vfs, name: *const c_char) -> Option<*mut sqlite3_vfs> {
    if name.is_null() {
        return None;
    }
    // SAFETY: the caller passes a C string and the VFS that `register` made.
    let (name, inner) = unsafe { (CStr::from_ptr(name).to_bytes(), (*vfs).pAppData.cast()) };
    let suffix = DATABASE.with_borrow(|database| name.strip_prefix(database.as_deref()?))?;
    matches!(suffix, b"" | b"-journal" | b"-wal").then_some(inner)
}

unsafe extern "C" fn open(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    out_flags: *mut c_int,
) -> c_int {
    // SAFETY: SQLite's arguments are passed on unchanged; `file` has the size that the wrapped VFS needs.
    unsafe {
        (*file).pMethods = std::ptr::null();
        if name.is_null() {
            if let Some(out_flags) = out_flags.as_mut() {
                *out_flags = flags;
            }
            return temporary::open(file);
        }
        inner(vfs, name)
            .and_then(|inner| Some((*inner).xOpen?(inner, name, file, flags, out_flags)))
            .unwrap_or(ffi::SQLITE_CANTOPEN)
    }
}

unsafe extern "C" fn delete(vfs: *mut sqlite3_vfs, name: *const c_char, sync: c_int) -> c_int {
    // SAFETY: SQLite's arguments are passed on unchanged.
    unsafe {
        inner(vfs, name)
            .and_then(|inner| Some((*inner).xDelete?(inner, name, sync)))
            .unwrap_or(ffi::SQLITE_IOERR_DELETE)
    }
}

unsafe extern "C" fn access(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    flags: c_int,
    exists: *mut c_int,
) -> c_int {
    // SAFETY: SQLite's arguments are passed on unchanged; `exists` is writable.
    unsafe {
        *exists = 0;
        inner(vfs, name)
            .and_then(|inner| Some((*inner).xAccess?(inner, name, flags, exists)))
            .unwrap_or(ffi::SQLITE_OK)
    }
}

unsafe extern "C" fn full_pathname(
    _: *mut sqlite3_vfs,
    name: *const c_char,
    capacity: c_int,
    out: *mut c_char,
) -> c_int {
    // SAFETY: `name` is a C string, and `out` has room for `capacity` bytes.
    unsafe {
        let length = CStr::from_ptr(name).count_bytes() + 1;
        if length > usize::try_from(capacity).unwrap_or(0) {
            return ffi::SQLITE_CANTOPEN;
        }
        std::ptr::copy(name, out, length);
    }
    ffi::SQLITE_OK
}

/// Registers the VFS as [`NAME`]. Must be called once.
pub(super) fn register() -> bool {
    // SAFETY: built-in VFSs are static, and the copy is never freed. Of the Unix methods only `xOpen`
    // reads `pAppData`, and it is called with its own VFS.
    unsafe {
        let inner = ffi::sqlite3_vfs_find(c"unix-excl".as_ptr());
        if inner.is_null() {
            return false;
        }
        let vfs = Box::new(sqlite3_vfs {
            zName: NAME.as_ptr(),
            pAppData: inner.cast(),
            xOpen: Some(open),
            xDelete: Some(delete),
            xAccess: Some(access),
            xFullPathname: Some(full_pathname),
            ..*inner
        });
        ffi::sqlite3_vfs_register(Box::into_raw(vfs), 0) == ffi::SQLITE_OK
    }
}
