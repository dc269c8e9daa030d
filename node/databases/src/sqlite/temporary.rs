//! Temporary files, for sorts, statement journals, temporary tables and `VACUUM`
//! (<https://www.sqlite.org/c3ref/io_methods.html>). They have no name, so they end with their descriptor.

#![allow(unsafe_code)] // rusqlite has no interface for defining a VFS

use super::disk;
use euston_shares::{Permit, Pool, Tenant};
use rusqlite::ffi::{self, sqlite3_file, sqlite3_io_methods};
use std::cell::RefCell;
use std::ffi::{c_int, c_void};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};

/// Open files of the process. Beyond its share, a caller's statement fails.
const FILES_MAX: usize = 1024;
/// Space is reserved in steps of this size.
const STEP_BYTES: u64 = 256 << 10;
/// Beyond this size, a database's files leave [`RESERVE_BYTES`] free.
const SMALL_BYTES: u64 = 64 << 20;
/// More than a data log on the same disk needs to accept writes.
const RESERVE_BYTES: u64 = 640 << 20;

static FILES: LazyLock<Pool> = LazyLock::new(|| Pool::new(FILES_MAX));
static NEXT_NAME: AtomicU64 = AtomicU64::new(0);

/// Where a database's temporary files are, and how large they may be together.
pub(super) struct Space {
    /// No guest can reach it.
    pub(super) directory: PathBuf,
    pub(super) tenant: Tenant,
    pub(super) bytes: Arc<AtomicU64>,
    pub(super) bytes_max: Box<dyn Fn() -> u64>,
}

thread_local! {
    static SPACE: RefCell<Option<Space>> = const { RefCell::new(None) };
}

/// Without a space, the calling thread cannot open temporary files.
pub(super) fn allow_thread(space: Option<Space>) {
    SPACE.set(space);
}

struct Temporary {
    file: File,
    size: u64,
    /// Its part of `total`.
    reserved: u64,
    total: Arc<AtomicU64>,
    _permit: Permit,
}

impl Temporary {
    fn create(space: &Space) -> Option<Self> {
        let _permit = FILES.try_acquire(&space.tenant, 1)?;
        let name = format!("temporary-{}", NEXT_NAME.fetch_add(1, Relaxed));
        let path = space.directory.join(name);
        let file = File::create_new(&path).ok()?;
        std::fs::remove_file(path).ok()?;
        Some(Self {
            file,
            size: 0,
            reserved: 0,
            total: space.bytes.clone(),
            _permit,
        })
    }

    fn write(&mut self, data: &[u8], offset: u64) -> io::Result<()> {
        let end = offset + data.len() as u64;
        if end > self.reserved {
            let more = end.next_multiple_of(STEP_BYTES) - self.reserved;
            let total = self.total.fetch_add(more, Relaxed) + more;
            let bytes_max = SPACE.with_borrow(|space| Some((space.as_ref()?.bytes_max)()));
            let fits = match total <= SMALL_BYTES {
                true => disk::copy_fits(&self.file, end),
                false => disk::free_bytes(&self.file) >= RESERVE_BYTES + more,
            };
            if !fits || Some(total) > bytes_max {
                self.total.fetch_sub(more, Relaxed);
                return Err(ErrorKind::StorageFull.into());
            }
            self.reserved += more;
        }
        self.file.write_all_at(data, offset)?;
        self.size = self.size.max(end);
        Ok(())
    }

    fn release_beyond(&mut self, size: u64) {
        let excess = self.reserved.saturating_sub(size);
        self.total.fetch_sub(excess, Relaxed);
        self.reserved -= excess;
    }
}

/// What SQLite allocates for an open file. It is smaller than a file of the Unix VFS.
#[repr(C)]
struct Handle {
    base: sqlite3_file,
    temporary: *mut Temporary,
}

static METHODS: sqlite3_io_methods = sqlite3_io_methods {
    iVersion: 1,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(succeed),
    xFileSize: Some(file_size),
    xLock: Some(succeed),
    xUnlock: Some(succeed),
    xCheckReservedLock: Some(is_reserved),
    xFileControl: Some(control),
    xSectorSize: Some(constant::<4096>),
    xDeviceCharacteristics: Some(constant::<0>),
    xShmMap: None,
    xShmLock: None,
    xShmBarrier: None,
    xShmUnmap: None,
    xFetch: None,
    xUnfetch: None,
};

/// # Safety
/// `file` must be the argument of `xOpen`.
pub(super) unsafe fn open(file: *mut sqlite3_file) -> c_int {
    let Some(temporary) = SPACE.with_borrow(|space| Temporary::create(space.as_ref()?)) else {
        return ffi::SQLITE_CANTOPEN;
    };
    let handle = Handle {
        base: sqlite3_file { pMethods: &METHODS },
        temporary: Box::into_raw(Box::new(temporary)),
    };
    // SAFETY: `file` is aligned for pointers, and has room for a file of the Unix VFS.
    unsafe { file.cast::<Handle>().write(handle) };
    ffi::SQLITE_OK
}

unsafe fn temporary<'a>(file: *mut sqlite3_file) -> &'a mut Temporary {
    // SAFETY: SQLite calls `METHODS` only for a file from `open`, and one at a time.
    unsafe { &mut *(*file.cast::<Handle>()).temporary }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: the box is from `open`, and SQLite closes a file once.
    unsafe { Box::from_raw((*file.cast::<Handle>()).temporary) }.release_beyond(0);
    ffi::SQLITE_OK
}

unsafe extern "C" fn read(
    file: *mut sqlite3_file,
    to: *mut c_void,
    bytes: c_int,
    offset: i64,
) -> c_int {
    let (to, bytes, offset) = (to.cast::<u8>(), bytes as usize, offset.cast_unsigned());
    // SAFETY: `to` has room for `bytes`, which are initialized first. SQLite needs zeros after a short read.
    let (temporary, buffer) = unsafe {
        to.write_bytes(0, bytes);
        (temporary(file), std::slice::from_raw_parts_mut(to, bytes))
    };
    let present = temporary.size.saturating_sub(offset).min(bytes as u64) as usize;
    match temporary.file.read_exact_at(&mut buffer[..present], offset) {
        Ok(()) if present == bytes => ffi::SQLITE_OK,
        Ok(()) => ffi::SQLITE_IOERR_SHORT_READ,
        Err(_) => ffi::SQLITE_IOERR_READ,
    }
}

unsafe extern "C" fn write(
    file: *mut sqlite3_file,
    from: *const c_void,
    bytes: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: `from` has `bytes` bytes.
    let (temporary, data) = unsafe {
        (
            temporary(file),
            std::slice::from_raw_parts(from.cast(), bytes as usize),
        )
    };
    match temporary
        .write(data, offset.cast_unsigned())
        .map_err(|error| error.kind())
    {
        Ok(()) => ffi::SQLITE_OK,
        Err(ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => ffi::SQLITE_FULL,
        Err(_) => ffi::SQLITE_IOERR_WRITE,
    }
}

unsafe extern "C" fn truncate(file: *mut sqlite3_file, size: i64) -> c_int {
    // SAFETY: SQLite passes an open file.
    let (temporary, size) = (unsafe { temporary(file) }, size.cast_unsigned());
    if temporary.file.set_len(size).is_err() {
        return ffi::SQLITE_IOERR_TRUNCATE;
    }
    temporary.size = size;
    temporary.release_beyond(size);
    ffi::SQLITE_OK
}

unsafe extern "C" fn file_size(file: *mut sqlite3_file, size: *mut i64) -> c_int {
    // SAFETY: SQLite passes an open file, and `size` is writable.
    unsafe { *size = temporary(file).size.cast_signed() };
    ffi::SQLITE_OK
}

unsafe extern "C" fn is_reserved(_: *mut sqlite3_file, result: *mut c_int) -> c_int {
    // SAFETY: `result` is writable.
    unsafe { *result = 0 };
    ffi::SQLITE_OK
}

/// A file of one connection that does not outlast it needs neither locks nor syncs.
extern "C" fn succeed(_: *mut sqlite3_file, _: c_int) -> c_int {
    ffi::SQLITE_OK
}

extern "C" fn control(_: *mut sqlite3_file, _: c_int, _: *mut c_void) -> c_int {
    ffi::SQLITE_NOTFOUND
}

extern "C" fn constant<const VALUE: c_int>(_: *mut sqlite3_file) -> c_int {
    VALUE
}
