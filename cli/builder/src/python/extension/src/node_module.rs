//! The extension module `euston_guest._node`, which has the imports of `euston:files` and `euston:process`. Kinds of lock have the numbers of `fcntl`.

use core::ffi::{CStr, c_char, c_int};

use crate::errno::Result;
use crate::python::{
    Method, Module, Object, Py_BuildValue, PyModuleDef_Init, none, number, os_error, parse,
};
use crate::threads::host;
use crate::unix::descriptors::{self, handle};
use crate::unix::node::{self, Kind, Owner, Range};
use crate::unix::paths::locate;

static mut METHODS: [Method; 7] = [
    Method::new(c"functions", functions),
    Method::new(c"thread_functions", thread_functions),
    Method::new(c"set_mode", set_mode),
    Method::new(c"space", space),
    Method::new(c"lock", lock),
    Method::new(c"lock_range", lock_range),
    Method::END,
];
static mut MODULE: Module = Module::new(c"_node", (&raw const METHODS).cast());

#[unsafe(no_mangle)]
extern "C" fn PyInit__node() -> Object {
    // SAFETY: Only CPython uses the definition.
    unsafe { PyModuleDef_Init(&raw mut MODULE) }
}

fn answer(call: impl FnOnce() -> Result<Object>) -> Object {
    call().unwrap_or_else(os_error)
}

/// `functions()` returns an address for `_extension.use_node`.
unsafe extern "C" fn functions(_module: Object, _arguments: Object) -> Object {
    number(&raw const node::FUNCTIONS as usize)
}

/// `thread_functions()` returns an address for `_extension.use_threads`.
unsafe extern "C" fn thread_functions(_module: Object, _arguments: Object) -> Object {
    number(&raw const host::FUNCTIONS as usize)
}

/// `set_mode(mode, fd[, path])`
unsafe extern "C" fn set_mode(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"Ii|y:chmod", mode: u32, fd: c_int, path: *const c_char);
    answer(|| {
        let (base, path) = if path.is_null() {
            (handle(fd)?, "".into())
        } else {
            // SAFETY: `arguments` keeps the string alive.
            locate(fd, unsafe { CStr::from_ptr(path) })?
        };
        node::set_mode(base, &path, mode & 0o7777).map(|()| none())
    })
}

/// `space(fd)` returns the bytes, the free bytes, the files and the free files.
unsafe extern "C" fn space(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"i:statvfs", fd: c_int);
    answer(|| {
        let all = node::space(handle(fd)?)?;
        // SAFETY: The values match the format.
        Ok(unsafe {
            Py_BuildValue(
                c"KKKK".as_ptr(),
                all.bytes,
                all.free_bytes,
                all.files,
                all.free_files,
            )
        })
    })
}

/// `lock(fd, kind)`
unsafe extern "C" fn lock(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"ih", fd: c_int, kind: i16);
    answer(|| node::lock(handle(fd)?, Kind::from_fcntl(kind)?).map(|()| none()))
}

/// `lock_range(fd, kind, start, length, is_of_open_file, is_query)`. A query returns a kind, a start and a length.
unsafe extern "C" fn lock_range(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"ihKKpp", fd: c_int, kind: i16, start: u64, length: u64, is_of_open_file: c_int, is_query: c_int);
    answer(|| {
        let (file, kind) = (handle(fd)?, Kind::from_fcntl(kind)?);
        let owner = match is_of_open_file {
            0 => Owner::Process,
            _ => Owner::OpenFile,
        };
        let range = Range {
            start,
            length,
            kind,
        };
        if is_query == 0 {
            // The host opens a file for writing in order to create it.
            if matches!(kind, Kind::Exclusive)
                && !descriptors::file(fd)?.is_some_and(|file| file.has(libc::O_WRONLY))
            {
                return Err(libc::EBADF);
            }
            return node::lock_range(file, owner, range).map(|()| none());
        }
        let found = node::find_lock(file, owner, range)?;
        let kind = c_int::from(found.kind.to_fcntl());
        // SAFETY: The values match the format.
        Ok(unsafe { Py_BuildValue(c"iKK".as_ptr(), kind, found.start, found.length) })
    })
}
