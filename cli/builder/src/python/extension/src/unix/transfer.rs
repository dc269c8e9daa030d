//! Reads and writes.
//!
//! libc has a stream for each direction of a file, with its own position, and transfers only what one call of the host takes.
//! These functions keep one position, and are short only where those of Linux are.

use core::ffi::{c_int, c_void};
use core::mem::MaybeUninit;
use core::ptr::{null, null_mut};

use libc::{EBADF, EINVAL, EIO, ESPIPE, O_APPEND, O_DSYNC, O_RDONLY, O_SYNC, O_WRONLY};

use super::descriptors::{self, File};
use super::node::{NODE, Outcome};
use crate::errno::{Result, check, report};
use crate::global::Global;
use crate::threads::waits;

/// Bounds the host's copy.
const CHUNK_BYTES: usize = 1 << 20;
/// A host may limit one read, but to no less than this.
const READ_LIMIT_MIN: usize = 4096;

/// The buffer for the list that the current call of the host returns.
pub static DESTINATION: Global<(*mut c_void, usize)> = Global::new((null_mut(), 0));

#[repr(C)]
struct Chunk {
    start: *const u8,
    length: usize,
    is_last: bool,
}

#[link(wasm_import_module = "wasi:filesystem/types@0.2.0")]
unsafe extern "C" {
    #[link_name = "[method]descriptor.read"]
    fn read_descriptor(file: u32, length: u64, offset: i64, out: *mut Outcome<Chunk, u8>);
}

/// The host calls this for a list that it returns.
#[unsafe(no_mangle)]
extern "C" fn cabi_import_realloc(_: usize, _: usize, _: usize, size: usize) -> *mut c_void {
    let (buffer, length) = DESTINATION.get();
    assert!(size <= length);
    buffer
}

/// Calls `step` with the count so far, until that is `length`. An error after some progress is left to the next call.
fn repeat(
    length: usize,
    step_min: usize,
    mut step: impl FnMut(usize) -> Result<isize>,
) -> Result<isize> {
    let mut done = 0;
    loop {
        let count = match step(done) {
            Ok(count) => count as usize,
            Err(code) if done == 0 => return Err(code),
            Err(_) => 0,
        };
        done += count;
        if done == length || count < step_min {
            return Ok(done as isize);
        }
    }
}

/// libc's `pread` copies uninitialised memory after an error.
unsafe fn read_at(file: &File, buffer: *mut c_void, length: usize, offset: i64) -> Result<isize> {
    if !file.has(O_RDONLY) {
        return Err(EBADF);
    }
    repeat(length, READ_LIMIT_MIN, |done| unsafe {
        let (mut out, wanted) = (MaybeUninit::uninit(), CHUNK_BYTES.min(length - done));
        DESTINATION.replace((buffer.add(done), wanted));
        read_descriptor(
            file.handle,
            wanted as u64,
            offset + done as i64,
            out.as_mut_ptr(),
        );
        match out.assume_init() {
            Outcome::Ok(chunk) => Ok(chunk.length as isize),
            // bad-descriptor and is-directory
            Outcome::Err(3 | 14) => Err(libc::EISDIR),
            // invalid
            Outcome::Err(12) => Err(EINVAL),
            Outcome::Err(_) => Err(EIO),
        }
    })
}

unsafe fn append(fd: c_int, file: &File, data: *const c_void, length: usize) -> Result<isize> {
    let offset = file.offset.get();
    let result = check(unsafe { libc::write(fd, data, length) });
    file.offset.set(offset);
    result.map_err(|code| {
        // A stream stays closed after an error, whose reason libc drops.
        descriptors::close_streams(fd);
        match NODE.get().map(|node| (node.space)(file.handle)) {
            Some(Ok(space)) if space.free_bytes < length as u64 => libc::ENOSPC,
            _ => code,
        }
    })
}

unsafe fn write_at(
    fd: c_int,
    file: &File,
    data: *const c_void,
    length: usize,
    offset: i64,
) -> Result<isize> {
    if !file.has(O_WRONLY) {
        return Err(EBADF);
    }
    let count = repeat(length, 1, |done| unsafe {
        let (data, length) = (data.add(done), CHUNK_BYTES.min(length - done));
        if file.has(O_APPEND) {
            append(fd, file, data, length)
        } else {
            check(libc::pwrite(fd, data, length, offset + done as i64))
        }
    })?;
    if file.has(O_SYNC | O_DSYNC) {
        check(unsafe { libc::fsync(fd) })?;
    }
    Ok(count)
}

fn seekable<'a>(fd: c_int, offset: i64) -> Result<&'a File> {
    if offset < 0 {
        return Err(EINVAL);
    }
    descriptors::file(fd)?.ok_or(ESPIPE)
}

pub unsafe extern "C" fn read(fd: c_int, buffer: *mut c_void, length: usize) -> isize {
    report(|| unsafe {
        let Some(file) = descriptors::file(fd)? else {
            return match descriptors::is_connection(fd) {
                true => check(recv(fd, buffer, length, 0)),
                false => waits::when_readable(fd, |fd| check(libc::read(fd, buffer, length))),
            };
        };
        let count = read_at(file, buffer, length, file.offset.get())?;
        file.offset.update(|offset| offset + count as i64);
        Ok(count)
    })
}

pub unsafe extern "C" fn pread(
    fd: c_int,
    buffer: *mut c_void,
    length: usize,
    offset: i64,
) -> isize {
    report(|| unsafe { read_at(seekable(fd, offset)?, buffer, length, offset) })
}

pub unsafe extern "C" fn write(fd: c_int, data: *const c_void, length: usize) -> isize {
    report(|| unsafe {
        if descriptors::is_connection(fd) {
            return check(send(fd, data, length, 0));
        }
        let Some(file) = descriptors::file(fd)? else {
            return repeat(length, 1, |done| {
                check(libc::write(fd, data.add(done), length - done))
            });
        };
        let count = write_at(fd, file, data, length, file.offset.get())?;
        if file.has(O_APPEND) && count > 0 {
            // In this mode, libc moves to the end.
            libc::lseek(fd, 0, libc::SEEK_CUR);
        } else {
            file.offset.update(|offset| offset + count as i64);
        }
        Ok(count)
    })
}

pub unsafe extern "C" fn pwrite(
    fd: c_int,
    data: *const c_void,
    length: usize,
    offset: i64,
) -> isize {
    report(|| unsafe { write_at(fd, seekable(fd, offset)?, data, length, offset) })
}

/// libc would move to the end with O_APPEND, and after a failed SEEK_END.
pub unsafe extern "C" fn lseek(fd: c_int, offset: i64, whence: c_int) -> i64 {
    report(|| {
        let Some(file) = descriptors::file(fd)? else {
            return check(unsafe { libc::lseek(fd, offset, whence) }).or(Err(ESPIPE));
        };
        let (flags, before) = (file.flags.replace(0), file.offset.get());
        let result = check(unsafe { libc::lseek(fd, offset, whence) });
        file.flags.set(flags);
        file.offset.set(result.unwrap_or(before));
        result
    })
}

pub unsafe extern "C" fn tell(fd: c_int) -> i64 {
    unsafe { lseek(fd, 0, libc::SEEK_CUR) }
}

pub unsafe extern "C" fn ftruncate(fd: c_int, length: i64) -> c_int {
    report(|| match descriptors::file(fd)? {
        Some(file) if file.has(O_WRONLY) => check(unsafe { libc::ftruncate(fd, length) }),
        _ => Err(EINVAL),
    })
}

pub unsafe extern "C" fn send(
    fd: c_int,
    data: *const c_void,
    length: usize,
    flags: c_int,
) -> isize {
    let step = |done| {
        check(unsafe { waits::send_to(fd, data.add(done), length - done, flags, null(), 0) })
    };
    report(|| repeat(length, 1, step))
}

pub unsafe extern "C" fn recv(
    fd: c_int,
    buffer: *mut c_void,
    length: usize,
    flags: c_int,
) -> isize {
    unsafe { waits::receive_from(fd, buffer, length, flags, null_mut(), null_mut()) }
}
