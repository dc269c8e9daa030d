//! Finds a path's mount. libc compares only the start of the text, so `/0/../data` would miss the volume, and it takes `""` for `.`.

use alloc::ffi::CString;
use alloc::string::String;
use alloc::vec::Vec;
use core::ffi::{CStr, c_char, c_int};
use core::mem::zeroed;
use core::ptr::{null, null_mut};

use super::descriptors;
use crate::errno::{self, Result, check, report};

unsafe extern "C" {
    static mut __wasilibc_cwd: *const c_char;
    fn __wasilibc_find_abspath(
        path: *const c_char,
        mount: *mut *const c_char,
        rest: *mut *const c_char,
    ) -> c_int;
    fn __wasilibc_find_relpath_alloc(
        path: *const c_char,
        mount: *mut *const c_char,
        rest: *mut *mut c_char,
        size: *mut usize,
        may_grow: c_int,
    ) -> c_int;
    fn __wasilibc_nocwd_fstatat(
        base: c_int,
        path: *const c_char,
        status: *mut libc::stat,
        flags: c_int,
    ) -> c_int;
    fn realpath(path: *const c_char, resolved: *mut c_char) -> *mut c_char;
}

/// The descriptor of an absolute path's mount, and the path within it.
fn split(path: &CStr) -> Result<(c_int, &CStr)> {
    let (mut mount, mut rest) = (null(), null());
    // SAFETY: `rest` is a part of `path`, or a constant.
    unsafe {
        let base = check(__wasilibc_find_abspath(
            path.as_ptr(),
            &raw mut mount,
            &raw mut rest,
        ))?;
        Ok((base, CStr::from_ptr(rest)))
    }
}

/// False for a symbolic link.
fn is_directory(path: &[u8]) -> bool {
    // SAFETY: The pointers are valid, and zeros are a valid status.
    split(&CString::new(path).unwrap_or_default()).is_ok_and(|(base, rest)| unsafe {
        let mut status = zeroed();
        __wasilibc_nocwd_fstatat(
            base,
            rest.as_ptr(),
            &raw mut status,
            libc::AT_SYMLINK_NOFOLLOW,
        );
        status.st_mode & libc::S_IFMT == libc::S_IFDIR
    })
}

/// Removes each `.`, and each `..` that follows a directory. The host resolves or refuses the others.
fn absolute(path: &CStr) -> Result<CString> {
    let path = path.to_bytes();
    let start = match path.first().ok_or(libc::ENOENT)? {
        b'/' => &[],
        // SAFETY: libc keeps a string there.
        _ => unsafe { CStr::from_ptr(__wasilibc_cwd) }.to_bytes(),
    };
    let is_slash = |byte: &u8| *byte == b'/';
    let mut result = Vec::with_capacity(start.len() + path.len() + 4);
    // The path must still name a directory, which `rmdir` and `rename` refuse after a dot.
    let mut ending: &[u8] = b"";
    for name in start.split(is_slash).chain(path.split(is_slash)) {
        ending = match name {
            b"" if ending.is_empty() => b"/",
            b"" => ending,
            b"." => b"/.",
            b".." if !result.ends_with(b"/..") && is_directory(&result) => {
                result.truncate(result.iter().rposition(is_slash).unwrap_or(0));
                b"/."
            }
            _ => {
                result.push(b'/');
                result.extend(name);
                b""
            }
        };
    }
    result.extend(ending);
    CString::new(result).map_err(|_| libc::EINVAL)
}

/// The handle of a directory, and a path within it that is not empty.
pub fn locate(base: c_int, path: &CStr) -> Result<(u32, String)> {
    let whole;
    let (base, rest) = match path.to_bytes().first() {
        Some(first) if *first != b'/' && base != libc::AT_FDCWD => (base, path),
        _ => {
            whole = absolute(path)?;
            split(&whole)?
        }
    };
    let rest = rest.to_str().map_err(|_| libc::EILSEQ)?;
    Ok((descriptors::handle(base)?, rest.into()))
}

/// Each of libc's functions with a path calls this.
pub unsafe extern "C" fn find_relative(
    path: *const c_char,
    mount: *mut *const c_char,
    rest: *mut *mut c_char,
    size: *mut usize,
    may_grow: c_int,
) -> c_int {
    report(|| unsafe {
        let path = absolute(CStr::from_ptr(path))?;
        check(__wasilibc_find_relpath_alloc(
            path.as_ptr(),
            mount,
            rest,
            size,
            may_grow,
        ))
    })
}

/// libc would keep dots and links in the result of `getcwd`.
pub unsafe extern "C" fn chdir(path: *const c_char) -> c_int {
    report(|| unsafe {
        let real = realpath(path, null_mut());
        if real.is_null() {
            return Err(errno::get());
        }
        let result = check(libc::chdir(real));
        libc::free(real.cast());
        result
    })
}
