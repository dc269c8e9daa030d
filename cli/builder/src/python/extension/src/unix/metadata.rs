//! The `stat` family, with permission bits and an owner. A handler gets the usual bits, because WASI has none.

use core::ffi::{CStr, c_char, c_int};
use core::mem::zeroed;

use libc::{AT_FDCWD, AT_SYMLINK_NOFOLLOW, S_IFDIR, S_IFLNK, S_IFMT};

use super::node::{NODE, Status};
use super::{descriptors, devices, paths};
use crate::errno::{self, check, report};
use crate::global::Global;

const SECOND: i64 = 1_000_000_000;

pub static OWNER: Global<(u32, u32)> = Global::new((0, 0));

fn convert(status: &Status) -> libc::stat {
    // SAFETY: Every field is a number.
    let mut out: libc::stat = unsafe { zeroed() };
    (out.st_dev, out.st_ino, out.st_nlink) = (status.device, status.inode, status.links);
    (out.st_size, out.st_blocks, out.st_blksize) = (status.size, status.blocks, 4096);
    (out.st_mode, (out.st_uid, out.st_gid)) = (status.mode, OWNER.get());
    [out.st_atim, out.st_mtim, out.st_ctim] = status.times.map(|time| libc::timespec {
        tv_sec: time.div_euclid(SECOND),
        tv_nsec: time.rem_euclid(SECOND) as _,
    });
    out
}

fn add_usual_fields(status: &mut libc::stat) {
    status.st_mode |= match status.st_mode & S_IFMT {
        S_IFDIR => 0o755,
        S_IFLNK => 0o777,
        _ => 0o644,
    };
    (status.st_blocks, status.st_blksize) = ((status.st_size + 511) / 512, 4096);
}

pub unsafe extern "C" fn stat(path: *const c_char, out: *mut libc::stat) -> c_int {
    unsafe { fstatat(AT_FDCWD, path, out, 0) }
}

pub unsafe extern "C" fn lstat(path: *const c_char, out: *mut libc::stat) -> c_int {
    unsafe { fstatat(AT_FDCWD, path, out, AT_SYMLINK_NOFOLLOW) }
}

pub unsafe extern "C" fn fstatat(
    base: c_int,
    path: *const c_char,
    out: *mut libc::stat,
    flags: c_int,
) -> c_int {
    report(|| unsafe {
        if let Some(Ok(device)) = devices::open(CStr::from_ptr(path)) {
            fstat(device, out);
            libc::close(device);
        } else if let Some(node) = NODE.get() {
            let (base, path) = paths::locate(base, CStr::from_ptr(path))?;
            *out = convert(&(node.stat)(base, &path, flags & AT_SYMLINK_NOFOLLOW == 0)?);
        } else {
            check(libc::fstatat(base, path, out, flags))?;
            add_usual_fields(&mut *out);
        }
        Ok(0)
    })
}

pub unsafe extern "C" fn fstat(fd: c_int, out: *mut libc::stat) -> c_int {
    report(|| unsafe {
        if let (Some(node), Some(file)) = (NODE.get(), descriptors::file(fd)?) {
            *out = convert(&(node.stat)(file.handle, "", true)?);
        } else {
            check(libc::fstat(fd, out))?;
            add_usual_fields(&mut *out);
        }
        Ok(0)
    })
}

pub unsafe extern "C" fn access(path: *const c_char, mode: c_int) -> c_int {
    unsafe { faccessat(AT_FDCWD, path, mode, 0) }
}

/// As for root, only execution depends on the bits. libc knows whether the mount is writable.
pub unsafe extern "C" fn faccessat(
    base: c_int,
    path: *const c_char,
    mode: c_int,
    flags: c_int,
) -> c_int {
    report(|| unsafe {
        let mut status = zeroed();
        check(fstatat(base, path, &raw mut status, flags))?;
        let kind = status.st_mode & S_IFMT;
        if mode & libc::X_OK != 0 && kind != S_IFDIR && status.st_mode & 0o111 == 0 {
            return Err(libc::EACCES);
        }
        if mode & libc::W_OK != 0 && matches!(kind, S_IFDIR | libc::S_IFREG) {
            check(libc::faccessat(base, path, mode, 0))?;
        }
        Ok(0)
    })
}

/// libc looks up each entry, and fails the listing if one has been removed meanwhile.
pub unsafe extern "C" fn readdir(directory: *mut libc::DIR) -> *mut libc::dirent {
    let before = errno::get();
    loop {
        errno::set(0);
        let entry = unsafe { libc::readdir(directory) };
        match errno::get() {
            libc::ENOENT => continue,
            0 => errno::set(before),
            _ => {}
        }
        return entry;
    }
}
