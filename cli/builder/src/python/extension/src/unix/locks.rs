//! The range locks of `fcntl`, for SQLite. wasi-libc has none, so the commands have the numbers that SQLite defines.

use core::ffi::c_int;

use super::descriptors;
use super::node::{Kind, NODE, Owner, Range};
use crate::errno::report;

const GET_LOCK: c_int = 12;
const SET_LOCK: c_int = 13;

/// The start of `struct flock`.
#[repr(C)]
struct Lock {
    kind: i16,
    whence: i16,
    start: u64,
    length: u64,
}

/// WebAssembly passes a pointer to the variadic arguments.
pub unsafe extern "C" fn fcntl(fd: c_int, command: c_int, argument: *const usize) -> c_int {
    if !matches!(command, GET_LOCK | SET_LOCK) {
        return unsafe { libc::fcntl(fd, command, argument.as_ref().copied().unwrap_or(0)) };
    }
    let lock = unsafe { &mut *(*argument as *mut Lock) };
    report(|| {
        let (node, file) = (NODE.get().ok_or(libc::EINVAL)?, descriptors::handle(fd)?);
        if c_int::from(lock.whence) != libc::SEEK_SET {
            return Err(libc::EINVAL);
        }
        let range = Range {
            start: lock.start,
            length: lock.length,
            kind: Kind::from_fcntl(lock.kind)?,
        };
        if command == SET_LOCK {
            (node.lock_range)(file, Owner::Process, range)?;
        } else {
            let found = (node.find_lock)(file, Owner::Process, range)?;
            (lock.kind, lock.start, lock.length) =
                (found.kind.to_fcntl(), found.start, found.length);
        }
        Ok(0)
    })
}
