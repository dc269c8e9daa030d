//! Adapts the default VFS of CPython's SQLite, which locks with a directory, has no WAL, and seeds `random()` with zeros.
//!
//! In process mode, files get the locks of SQLite's own `unix` VFS. The structures are those of <https://sqlite.org/c3ref/vfs.html>.

use core::ffi::{CStr, c_char, c_int};
use core::ptr::null_mut;

use crate::global::Global;
use crate::python::{Object, Py_IncRef, call_back, none, parse, value_error};
use crate::unix::node::NODE;
use crate::unix::paths::locate;

const OK: c_int = 0;
const BUSY: c_int = 5;
const READONLY: c_int = 8;
const IOERR: c_int = 10;
const IOERR_LOCK: c_int = IOERR | 15 << 8;
const OPEN_MAIN_DB: c_int = 0x100;
const LOCK_NONE: c_int = 0;
const LOCK_SHARED: c_int = 1;
/// The header's two format versions are 2 in WAL mode, and otherwise 1.
const VERSIONS_AT: usize = 18;

type Open = unsafe extern "C" fn(*mut Vfs, *const c_char, File, c_int, *mut c_int) -> c_int;
/// `sqlite3_file *`
type File = *mut *const Methods;

/// The start of `sqlite3_vfs`.
#[repr(C)]
struct Vfs {
    version: c_int,
    file_size: usize,
    path_max: c_int,
    next: *mut Vfs,
    name: *const c_char,
    data: usize,
    open: Open,
    for_paths_and_libraries: [usize; 7],
    randomness: unsafe extern "C" fn(*mut Vfs, c_int, *mut u8) -> c_int,
}

/// `sqlite3_io_methods`
#[repr(C)]
#[derive(Clone, Copy)]
struct Methods {
    version_and_close: [usize; 2],
    read: unsafe extern "C" fn(File, *mut u8, usize, i64) -> c_int,
    for_writing: [usize; 4],
    lock: unsafe extern "C" fn(File, c_int) -> c_int,
    unlock: unsafe extern "C" fn(File, c_int) -> c_int,
    others: [usize; 10],
}

/// Follows SQLite's own data of a database file, which points to `methods`.
#[repr(C)]
struct Database {
    methods: Methods,
    original: &'static Methods,
    path: &'static CStr,
    format: Format,
}

#[derive(PartialEq)]
enum Format {
    Unknown,
    Rollback,
    /// The file cannot be converted, but has no log, so SQLite can read it with another header.
    ReadOnlyWal,
}

static UNIX: Global<*mut Vfs> = Global::new(null_mut());
static LEAVE_WAL: Global<Object> = Global::new(null_mut());
static REPORT_LOCK: Global<Object> = Global::new(null_mut());

/// `adapt_sqlite(connection, leave_wal, report_lock)`. Both functions take a database's path, and return a result code.
pub unsafe extern "C" fn adapt(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"OOO", connection: Object, leave_wal: Object, report_lock: Object);
    // SAFETY: libpython exports none of SQLite's functions. But an open connection has its `sqlite3 *` after the object's header of
    // two words, and that structure starts with its VFS.
    unsafe {
        let default = **connection.cast::<*mut *mut Vfs>().add(2);
        let mut unix = (*default).next;
        while !unix.is_null() && CStr::from_ptr((*unix).name) != c"unix" {
            unix = (*unix).next;
        }
        if unix.is_null() || CStr::from_ptr((*default).name) != c"unix-dotfile" {
            return value_error(c"unknown build of SQLite");
        }
        UNIX.replace(unix);
        for (global, function) in [(&LEAVE_WAL, leave_wal), (&REPORT_LOCK, report_lock)] {
            Py_IncRef(function);
            global.replace(function);
        }
        (*default).file_size = (*unix).file_size + size_of::<Database>();
        ((*default).open, (*default).randomness) = (open, randomness);
    }
    none()
}

unsafe extern "C" fn randomness(_: *mut Vfs, length: c_int, out: *mut u8) -> c_int {
    // The limit of `getentropy`. SQLite asks for 44 bytes.
    let length = length.min(256);
    assert!(unsafe { libc::getentropy(out.cast(), length as usize) } == 0);
    length
}

unsafe extern "C" fn open(
    own: *mut Vfs,
    path: *const c_char,
    file: File,
    flags: c_int,
    out: *mut c_int,
) -> c_int {
    let unix = UNIX.get();
    unsafe {
        // Both have the same function, which takes the kind of lock from its argument.
        let code = ((*unix).open)(NODE.get().map_or(own, |_| unix), path, file, flags, out);
        if code == OK && flags & OPEN_MAIN_DB != 0 && !path.is_null() {
            let database = file.byte_add((*unix).file_size).cast::<Database>();
            database.write(Database {
                methods: Methods {
                    read,
                    lock,
                    ..**file
                },
                original: &**file,
                path: CStr::from_ptr(path),
                format: Format::Unknown,
            });
            *file = database.cast();
            // An immutable database is never locked. For others, `lock` tries again and reports the error.
            check_format(file);
        }
        code
    }
}

unsafe fn check_format(file: File) -> c_int {
    unsafe {
        let database = (*file).cast::<Database>().cast_mut();
        if (*database).format == Format::Rollback {
            return OK;
        }
        let mut versions = [0; 2];
        ((*database).original.read)(file, versions.as_mut_ptr(), 2, VERSIONS_AT as i64);
        let code = match versions {
            [2, 2] => call_back(LEAVE_WAL.get(), (*database).path).unwrap_or(IOERR),
            _ => OK,
        };
        (*database).format = match code {
            OK => Format::Rollback,
            READONLY => Format::ReadOnlyWal,
            _ => return code,
        };
        OK
    }
}

unsafe extern "C" fn read(file: File, buffer: *mut u8, length: usize, offset: i64) -> c_int {
    unsafe {
        let database = &*(*file).cast::<Database>();
        let code = (database.original.read)(file, buffer, length, offset);
        if database.format == Format::ReadOnlyWal && offset == 0 && length >= VERSIONS_AT + 2 {
            buffer.add(VERSIONS_AT).write_bytes(1, 2);
        }
        code
    }
}

unsafe extern "C" fn lock(file: File, level: c_int) -> c_int {
    unsafe {
        let Database { original, path, .. } = *(*file).cast::<Database>();
        if level != LOCK_SHARED {
            return (original.lock)(file, level);
        }
        let code = match check_format(file) {
            OK => (original.lock)(file, level),
            code => code,
        };
        let (OK, Some(node)) = (code, NODE.get()) else {
            return code;
        };
        let cleared = locate(libc::AT_FDCWD, path)
            .and_then(|(base, rest)| (node.clear_directory_lock)(base, &rest));
        let Err(error) = cleared else { return OK };
        (original.unlock)(file, LOCK_NONE);
        match error {
            libc::EBUSY => call_back(REPORT_LOCK.get(), path).unwrap_or(BUSY),
            libc::EAGAIN => BUSY,
            _ => IOERR_LOCK,
        }
    }
}
