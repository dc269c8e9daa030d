//! Wraps the functions that create, configure and close sockets.
//!
//! SAFETY: each has the contract of the function that it wraps, and passes its arguments on.

use crate::host::Direction;
use crate::libc::{self, Address, O_NONBLOCK, SOCK_NONBLOCK, SOCK_STREAM};
use crate::sockets::{self, Socket};
use crate::watch;

fn add(fd: i32, kind: i32) -> i32 {
    let socket = Socket {
        is_stream: kind & !(SOCK_NONBLOCK | libc::SOCK_CLOEXEC) == SOCK_STREAM,
        is_nonblocking: kind & SOCK_NONBLOCK != 0,
        ..Socket::default()
    };
    sockets::set(fd, Some(socket));
    fd
}

#[unsafe(no_mangle)]
extern "C" fn __wrap_socket(family: i32, kind: i32, protocol: i32) -> i32 {
    add(libc::__real_socket(family, kind, protocol), kind)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_accept(fd: i32, from: Address, size: *mut u32) -> i32 {
    unsafe { __wrap_accept4(fd, from, size, 0) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_accept4(fd: i32, from: Address, size: *mut u32, flags: i32) -> i32 {
    let accepted = unsafe { libc::__real_accept4(fd, from, size, flags) };
    if accepted < 0 && libc::errno() == libc::EAGAIN {
        watch::arm(fd, Direction::Read);
    }
    add(accepted, SOCK_STREAM | flags)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_connect(fd: i32, to: Address, size: u32) -> i32 {
    let result = unsafe { libc::__real_connect(fd, to, size) };
    let is_connecting = result < 0 && libc::errno() == libc::EINPROGRESS;
    sockets::with(fd, |socket| socket.is_connecting |= is_connecting);
    // A UDP socket has new pollables now.
    watch::start(fd);
    result
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_close(fd: i32) -> i32 {
    if sockets::contains(fd) {
        sockets::set(fd, None);
    }
    unsafe { libc::__real_close(fd) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_ioctl(fd: i32, request: i32, arguments: *const *const i32) -> i32 {
    let result = unsafe { libc::__real_ioctl(fd, request, arguments) };
    if result == 0 && request == libc::FIONBIO {
        let is_nonblocking = unsafe { **arguments != 0 };
        sockets::with(fd, |socket| socket.is_nonblocking = is_nonblocking);
    }
    result
}

/// The libc of Rust 1.95 rejects `F_GETFL` and `F_SETFL` for sockets.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_fcntl(fd: i32, command: i32, arguments: *const i32) -> i32 {
    match (command, sockets::with(fd, |socket| socket.is_nonblocking)) {
        (libc::F_GETFL, Some(true)) => O_NONBLOCK,
        (libc::F_GETFL, Some(false)) => 0,
        (libc::F_SETFL, Some(_)) => unsafe {
            let flag = *arguments & O_NONBLOCK;
            __wrap_ioctl(fd, libc::FIONBIO, [&raw const flag].as_ptr())
        },
        _ => unsafe { libc::__real_fcntl(fd, command, arguments) },
    }
}

/// libc rejects `IPV6_V6ONLY = 0`, but a pod's IPv6 listener does accept IPv4 clients.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_setsockopt(
    fd: i32,
    level: i32,
    name: i32,
    value: *const i32,
    size: u32,
) -> i32 {
    let is_v6_only = (level, name, size) == (libc::IPPROTO_IPV6, libc::IPV6_V6ONLY, 4);
    if is_v6_only && sockets::contains(fd) && unsafe { value.read_unaligned() } == 0 {
        return 0;
    }
    unsafe { libc::__real_setsockopt(fd, level, name, value, size) }
}
