//! Wraps the functions that transfer data. libc's own `read` and `write` block on any socket.
//!
//! SAFETY: each has the contract of the function that it wraps, and stays within its buffers.

use std::ptr::null_mut;
use std::{mem, slice};

use crate::host::Direction;
use crate::libc::{self, Address, EAGAIN, IoVec, MSG_PEEK};
use crate::{sockets, watch};

/// After a shorter read, more data is unlikely to be waiting.
const SHORT_READ_BYTES: usize = 4 << 10;
/// `writev` copies up to this much into one write.
const COALESCED_BYTES: usize = 32 << 10;

fn failed(fd: i32, direction: Direction) -> isize {
    match libc::errno() {
        EAGAIN => {
            watch::arm(fd, direction);
            -1
        }
        // libc has this one code for a broken connection.
        libc::EIO => libc::fail(libc::ECONNRESET),
        _ => -1,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_read(fd: i32, data: *mut u8, length: usize) -> isize {
    match sockets::contains(fd) {
        true => unsafe { __wrap_recv(fd, data, length, 0) },
        false => unsafe { libc::__real_read(fd, data, length) },
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_recv(fd: i32, data: *mut u8, length: usize, flags: i32) -> isize {
    let stream = sockets::with(fd, |socket| socket.is_stream.then_some(socket.peeked.len()));
    match stream.flatten() {
        None => unsafe { __wrap_recvfrom(fd, data, length, flags, null_mut(), null_mut()) },
        Some(_) if length == 0 => 0,
        Some(0) if flags & MSG_PEEK == 0 => unsafe { receive(fd, data, length, flags) },
        Some(_) => unsafe { receive_peeked(fd, data, length, flags) },
    }
}

/// tokio reads until a call would block. After a short read, that call need not reach the host.
unsafe fn receive(fd: i32, data: *mut u8, length: usize, flags: i32) -> isize {
    if sockets::with(fd, |socket| mem::take(&mut socket.is_drained)) == Some(true) {
        watch::arm(fd, Direction::Read);
        return libc::fail(EAGAIN);
    }
    let count = unsafe { __wrap_recvfrom(fd, data, length, flags, null_mut(), null_mut()) };
    if (1..length.min(SHORT_READ_BYTES)).contains(&count.cast_unsigned()) {
        sockets::with(fd, |socket| {
            socket.is_drained = socket.is_nonblocking && socket.registration.is_some();
        });
    }
    count
}

/// WASI cannot peek, so the data is kept here until it is read.
unsafe fn receive_peeked(fd: i32, data: *mut u8, length: usize, flags: i32) -> isize {
    let take =
        |socket: &mut sockets::Socket| (mem::take(&mut socket.peeked), socket.is_nonblocking);
    let (mut peeked, is_nonblocking) = sockets::with(fd, take).unwrap_or_default();
    let missing = length.saturating_sub(peeked.len());
    if peeked.is_empty() || (is_nonblocking && missing > 0) {
        let flags = flags & !MSG_PEEK;
        match unsafe { __wrap_recvfrom(fd, data, missing, flags, null_mut(), null_mut()) } {
            count @ 1.. => peeked.extend(unsafe { slice::from_raw_parts(data, count as usize) }),
            result if peeked.is_empty() => return result,
            _ => {}
        }
    }
    let count = peeked.len().min(length);
    unsafe { data.copy_from_nonoverlapping(peeked.as_ptr(), count) };
    if flags & MSG_PEEK == 0 {
        peeked = peeked.split_off(count);
    }
    sockets::with(fd, |socket| socket.peeked = peeked);
    count.cast_signed()
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_recvfrom(
    fd: i32,
    data: *mut u8,
    length: usize,
    flags: i32,
    from: Address,
    size: *mut u32,
) -> isize {
    match unsafe { libc::__real_recvfrom(fd, data, length, flags, from, size) } {
        ..0 => failed(fd, Direction::Read),
        count => count,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_write(fd: i32, data: *const u8, length: usize) -> isize {
    match sockets::contains(fd) {
        true => unsafe { __wrap_send(fd, data, length, 0) },
        false => unsafe { libc::__real_write(fd, data, length) },
    }
}

/// libc writes only the first part, so a response's head and body would travel separately.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_writev(fd: i32, parts: *const IoVec, count: i32) -> isize {
    let (Some(is_stream), 2..) = (sockets::with(fd, |socket| socket.is_stream), count) else {
        return unsafe { libc::__real_writev(fd, parts, count) };
    };
    let limit = if is_stream {
        COALESCED_BYTES
    } else {
        usize::MAX
    };
    let parts = unsafe { slice::from_raw_parts(parts, count as usize) };
    if parts[0].length >= limit {
        return unsafe { __wrap_send(fd, parts[0].items, parts[0].length, 0) };
    }
    let total = parts
        .iter()
        .map(|part| part.length)
        .fold(0, usize::saturating_add);
    let mut joined = Vec::with_capacity(total.min(limit));
    for part in parts.iter().filter(|part| part.length > 0) {
        let length = part.length.min(limit - joined.len());
        joined.extend_from_slice(unsafe { slice::from_raw_parts(part.items, length) });
    }
    unsafe { __wrap_send(fd, joined.as_ptr(), joined.len(), 0) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_send(fd: i32, data: *const u8, length: usize, flags: i32) -> isize {
    unsafe { __wrap_sendto(fd, data, length, flags, null_mut(), 0) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_sendto(
    fd: i32,
    data: *const u8,
    length: usize,
    flags: i32,
    to: Address,
    size: u32,
) -> isize {
    // There is no SIGPIPE, and libc rejects the flag for UDP.
    let flags = flags & !libc::MSG_NOSIGNAL;
    match unsafe { libc::__real_sendto(fd, data, length, flags, to, size) } {
        ..0 => failed(fd, Direction::Write),
        count => count,
    }
}
