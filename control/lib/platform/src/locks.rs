//! Locks on byte ranges that belong to an open file (`F_OFD_SETLK`), so that owners within one process exclude each other.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;

/// The end of a range that has none.
pub const END: u64 = 1 << 63;

/// What is held on a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// No lock.
    Unlocked,
    /// A read lock.
    Shared,
    /// A write lock.
    Exclusive,
}

const KINDS: [(Kind, libc::c_short); 3] = [
    (Kind::Unlocked, libc::F_UNLCK as _),
    (Kind::Shared, libc::F_RDLCK as _),
    (Kind::Exclusive, libc::F_WRLCK as _),
];

/// Locks or unlocks a range without waiting.
///
/// # Errors
/// The system's: `EAGAIN` for a conflict.
pub fn set(file: &File, range: Range<u64>, kind: Kind) -> io::Result<()> {
    control(file, libc::F_OFD_SETLK, range, kind).map(drop)
}

/// Finds a lock that would conflict. Its kind is [`Kind::Unlocked`] if there is none.
///
/// # Errors
/// The system's.
pub fn find(file: &File, range: Range<u64>, kind: Kind) -> io::Result<(Range<u64>, Kind)> {
    let found = control(file, libc::F_OFD_GETLK, range, kind)?;
    let start = found.l_start.cast_unsigned();
    let end = match found.l_len {
        0 => END,
        length => start.saturating_add_signed(length),
    };
    let kind = KINDS.iter().find(|(_, number)| *number == found.l_type);
    Ok((start..end, kind.map_or(Kind::Unlocked, |(kind, _)| *kind)))
}

#[expect(
    unsafe_code,
    reason = "rustix has only locks that belong to the process"
)]
fn control(file: &File, command: i32, range: Range<u64>, kind: Kind) -> io::Result<libc::flock> {
    if range.is_empty() || range.end > END {
        return Err(rustix::io::Errno::INVAL.into());
    }
    let mut lock = libc::flock {
        l_type: KINDS[kind as usize].1,
        l_whence: libc::SEEK_SET as _,
        l_start: range.start.cast_signed(),
        l_len: match range.end {
            END => 0,
            end => (end - range.start).cast_signed(),
        },
        l_pid: 0,
    };
    // SAFETY: Both commands take a pointer to a `flock`, and use it only during the call.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(lock),
    }
}
