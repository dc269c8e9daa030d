//! The parts of wasi-libc that the runtime uses. C passes variable arguments as one pointer.

use std::ffi::c_void;

use crate::host::List;

pub const EAGAIN: i32 = 6;
pub const ECONNRESET: i32 = 15;
pub const EINPROGRESS: i32 = 26;
pub const EIO: i32 = 29;
pub const F_GETFL: i32 = 3;
pub const F_SETFL: i32 = 4;
pub const FIONBIO: i32 = 2;
pub const IPPROTO_IPV6: i32 = 41;
pub const IPV6_V6ONLY: i32 = 26;
pub const MSG_NOSIGNAL: i32 = 0x4000;
pub const MSG_PEEK: i32 = 2;
pub const O_NONBLOCK: i32 = 4;
pub const POLLIN: i16 = 1;
pub const POLLOUT: i16 = 2;
pub const SOCK_CLOEXEC: i32 = 0x2000;
pub const SOCK_NONBLOCK: i32 = 0x4000;
pub const SOCK_STREAM: i32 = 6;

pub type Address = *mut c_void;
pub type IoVec = List<u8>;

#[repr(C)]
pub struct PollFd {
    pub fd: i32,
    pub events: i16,
    pub revents: i16,
}

unsafe extern "C" {
    safe fn __errno_location() -> *mut i32;
    pub fn poll(fds: *mut PollFd, count: usize, milliseconds: i32) -> i32;
    pub safe fn exit(code: i32) -> !;

    pub fn __real___main_void() -> i32;
    pub safe fn __real_abort() -> !;
    pub fn __real_poll_poll(pollables: &List<u32>, ready: *mut List<u32>);
    pub safe fn __real_socket(family: i32, kind: i32, protocol: i32) -> i32;
    pub fn __real_accept4(fd: i32, from: Address, size: *mut u32, flags: i32) -> i32;
    pub fn __real_connect(fd: i32, to: Address, size: u32) -> i32;
    pub fn __real_close(fd: i32) -> i32;
    pub fn __real_fcntl(fd: i32, command: i32, arguments: *const i32) -> i32;
    pub fn __real_ioctl(fd: i32, request: i32, arguments: *const *const i32) -> i32;
    pub fn __real_setsockopt(fd: i32, level: i32, name: i32, value: *const i32, size: u32) -> i32;
    pub fn __real_read(fd: i32, data: *mut u8, length: usize) -> isize;
    pub fn __real_write(fd: i32, data: *const u8, length: usize) -> isize;
    pub fn __real_writev(fd: i32, parts: *const IoVec, count: i32) -> isize;
    pub fn __real_recvfrom(
        fd: i32,
        data: *mut u8,
        length: usize,
        flags: i32,
        from: Address,
        size: *mut u32,
    ) -> isize;
    pub fn __real_sendto(
        fd: i32,
        data: *const u8,
        length: usize,
        flags: i32,
        to: Address,
        size: u32,
    ) -> isize;
}

pub fn errno() -> i32 {
    // SAFETY: the location is always valid.
    unsafe { *__errno_location() }
}

/// Sets `errno`, and returns the result of a failed call.
pub fn fail(errno: i32) -> isize {
    // SAFETY: the location is always valid.
    unsafe { *__errno_location() = errno };
    -1
}
