//! Converts between `Result` and libc's convention for errors.

use core::ffi::c_int;

/// The error is one of wasi-libc's numbers.
pub type Result<T = ()> = core::result::Result<T, c_int>;

unsafe extern "C" {
    static mut errno: c_int;
}

pub fn get() -> c_int {
    // SAFETY: One thread runs at a time, and each switch keeps the value.
    unsafe { errno }
}

pub fn set(code: c_int) {
    // SAFETY: One thread runs at a time, and each switch keeps the value.
    unsafe { errno = code }
}

pub fn check<T: From<i8> + PartialEq>(value: T) -> Result<T> {
    if value == T::from(-1) {
        Err(get())
    } else {
        Ok(value)
    }
}

pub fn report<T: From<i8>>(call: impl FnOnce() -> Result<T>) -> T {
    call().unwrap_or_else(|code| {
        set(code);
        T::from(-1)
    })
}

pub fn from_linux(code: u32) -> c_int {
    match code {
        1 => libc::EPERM,
        2 => libc::ENOENT,
        9 => libc::EBADF,
        11 => libc::EAGAIN,
        12 => libc::ENOMEM,
        13 => libc::EACCES,
        16 => libc::EBUSY,
        20 => libc::ENOTDIR,
        21 => libc::EISDIR,
        22 => libc::EINVAL,
        23 => libc::ENFILE,
        24 => libc::EMFILE,
        28 => libc::ENOSPC,
        30 => libc::EROFS,
        36 => libc::ENAMETOOLONG,
        37 => libc::ENOLCK,
        39 => libc::ENOTEMPTY,
        40 => libc::ELOOP,
        75 => libc::EOVERFLOW,
        95 => libc::ENOTSUP,
        122 => libc::EDQUOT,
        _ => libc::EIO,
    }
}
