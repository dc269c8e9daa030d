//! Opens and creates files and directories, with their permission bits.

use core::ffi::{CStr, c_char, c_int};

use libc::{AT_FDCWD, O_ACCMODE, O_CREAT, O_DSYNC, O_RDONLY, O_RSYNC, O_SYNC};

use super::node::NODE;
use super::{descriptors, devices};
use crate::errno::{self, check, report};
use crate::global::Global;

pub static UMASK: Global<u32> = Global::new(0o022);

fn prepare_creation(mode: u32) {
    if let Some(node) = NODE.get() {
        (node.set_creation_mode)(mode & 0o7777 & !UMASK.get());
    }
}

/// WASI has no code for EMFILE.
fn translate(code: c_int) -> c_int {
    match code {
        libc::ENOMEM if NODE.get().is_some() => libc::EMFILE,
        _ => code,
    }
}

/// WebAssembly passes a pointer to the variadic arguments.
pub unsafe extern "C" fn open(path: *const c_char, flags: c_int, mode: *const u32) -> c_int {
    unsafe { openat(AT_FDCWD, path, flags, mode) }
}

pub unsafe extern "C" fn openat(
    base: c_int,
    path: *const c_char,
    mut flags: c_int,
    mode: *const u32,
) -> c_int {
    if let Some(device) = devices::open(unsafe { CStr::from_ptr(path) }) {
        return report(|| device);
    }
    // Programs omit this flag, which is 0 on Unix.
    if flags & O_ACCMODE == 0 {
        flags |= O_RDONLY;
    }
    if flags & O_CREAT != 0 {
        prepare_creation(unsafe { *mode });
    }
    report(|| {
        // The host refuses these flags, so `write` syncs.
        let plain = flags & !(O_SYNC | O_DSYNC | O_RSYNC);
        let fd = check(unsafe { libc::openat(base, path, plain) }).map_err(translate)?;
        if let Some(file) = descriptors::file(fd)? {
            file.flags.set(flags);
        }
        Ok(fd)
    })
}

pub unsafe extern "C" fn opendir(path: *const c_char) -> *mut libc::DIR {
    let directory = unsafe { libc::opendir(path) };
    errno::set(translate(errno::get()));
    directory
}

pub unsafe extern "C" fn mkdir(path: *const c_char, mode: u32) -> c_int {
    unsafe { mkdirat(AT_FDCWD, path, mode) }
}

pub unsafe extern "C" fn mkdirat(base: c_int, path: *const c_char, mode: u32) -> c_int {
    prepare_creation(mode);
    unsafe { libc::mkdirat(base, path, mode) }
}
