//! Overrides for the functions of wasi-libc whose results differ from those of Linux.
//!
//! After the snapshot, `euston_build/overlay.py` links every other library to them. Only this module still calls the originals.
//! Each override has the safety requirements of the C function with its name.

pub mod descriptors;
mod devices;
mod locks;
mod metadata;
pub mod node;
mod open;
pub mod paths;
pub mod pipes;
pub mod transfer;

use alloc::format;
use alloc::string::String;
use core::ffi::c_int;

use crate::errno::check;
use crate::python::{Object, Py_BuildValue, none, number, os_error, parse};

/// `overrides()` has a line for each: the name, the types of the parameters and the result (`i` is i32, `I` is i64, `-` is none), and the table index.
pub unsafe extern "C" fn overrides(_module: Object, _arguments: Object) -> Object {
    listing(&[
        (
            "__wasilibc_find_relpath_alloc iiiii i",
            paths::find_relative as *const (),
        ),
        ("chdir i i", paths::chdir as _),
        ("open iii i", open::open as _),
        ("openat iiii i", open::openat as _),
        ("opendir i i", open::opendir as _),
        ("mkdir ii i", open::mkdir as _),
        ("mkdirat iii i", open::mkdirat as _),
        ("stat ii i", metadata::stat as _),
        ("lstat ii i", metadata::lstat as _),
        ("fstat ii i", metadata::fstat as _),
        ("fstatat iiii i", metadata::fstatat as _),
        ("access ii i", metadata::access as _),
        ("faccessat iiii i", metadata::faccessat as _),
        ("readdir i i", metadata::readdir as _),
        ("read iii i", transfer::read as _),
        ("pread iiiI i", transfer::pread as _),
        ("write iii i", transfer::write as _),
        ("pwrite iiiI i", transfer::pwrite as _),
        ("lseek iIi I", transfer::lseek as _),
        ("__wasilibc_tell i I", transfer::tell as _),
        ("ftruncate iI i", transfer::ftruncate as _),
        ("send iiii i", transfer::send as _),
        ("recv iiii i", transfer::recv as _),
        ("fcntl iii i", locks::fcntl as _),
    ])
}

pub fn listing(all: &[(&str, *const ())]) -> Object {
    let line = |(name, index): &(&str, *const ())| format!("{name} {}\n", *index as usize);
    let text: String = all.iter().map(line).collect();
    // SAFETY: The values match the format.
    unsafe { Py_BuildValue(c"s#".as_ptr(), text.as_ptr(), text.len()) }
}

/// `use_node(_node.functions(), uid, gid)`
pub unsafe extern "C" fn use_node(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"kII", functions: usize, uid: u32, gid: u32);
    // SAFETY: The address is that of a static, in a module of the same compilation.
    node::NODE.replace(unsafe { (functions as *const node::Functions).as_ref() });
    metadata::OWNER.replace((uid, gid));
    none()
}

/// As `os.umask`.
pub unsafe extern "C" fn umask(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"I:umask", mask: u32);
    number(open::UMASK.replace(mask & 0o777) as usize)
}

/// As `os.dup`.
pub unsafe extern "C" fn duplicate(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"i:dup", fd: c_int);
    descriptors::duplicate(fd).map_or_else(os_error, |copy| number(copy as usize))
}

/// `renumber(fd, target)` closes the open descriptor `target`, and gives its number to `fd`.
pub unsafe extern "C" fn renumber(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"ii", fd: c_int, target: c_int);
    check(descriptors::descriptor_table_renumber(fd, target)).map_or_else(os_error, |_| none())
}

/// `control(fd, command, number)` is libc's `fcntl`.
pub unsafe extern "C" fn control(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"iii", fd: c_int, command: c_int, value: c_int);
    // SAFETY: None of libc's commands takes a pointer.
    check(unsafe { libc::fcntl(fd, command, value) })
        .map_or_else(os_error, |flags| number(flags as usize))
}
