//! The names in `/dev` that programs write to. A sandbox has no devices, so `open` would create a regular file.

use core::ffi::{CStr, c_int};
use core::mem::zeroed;

use super::descriptors::{Data, Entry, Methods, duplicate, insert};
use crate::errno::Result;

static NULL: Methods = Methods {
    free: Some(free),
    status: Some(status),
    seek: Some(seek),
    receive: Some(receive),
    send: Some(send),
    // SAFETY: libc refuses a call whose method is null.
    ..unsafe { zeroed() }
};

/// `None` for any other path.
pub fn open(path: &CStr) -> Option<Result<c_int>> {
    Some(match path.to_bytes().strip_prefix(b"/dev/")? {
        // SAFETY: Nothing reads the block. Its address identifies the open file.
        b"null" => insert(Entry {
            data: unsafe { libc::malloc(1) },
            methods: &NULL,
        }),
        b"stdin" => duplicate(0),
        b"stdout" => duplicate(1),
        b"stderr" => duplicate(2),
        b"tty" => Err(libc::ENXIO),
        _ => return None,
    })
}

unsafe extern "C" fn free(data: Data) {
    unsafe { libc::free(data) }
}

unsafe extern "C" fn status(_: Data, out: *mut libc::stat) -> c_int {
    unsafe {
        *out = zeroed();
        (*out).st_mode = libc::S_IFCHR | 0o666;
    }
    0
}

extern "C" fn seek(_: Data, _: i64, _: c_int) -> i64 {
    0
}

extern "C" fn receive(_: Data, _: Data, _: usize, _: c_int, _: Data, _: usize) -> isize {
    0
}

extern "C" fn send(_: Data, _: Data, length: usize, _: c_int, _: Data, _: usize) -> isize {
    length as isize
}
