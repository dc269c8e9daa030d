//! The permission bits that guests and archives see.
//!
//! A guest must neither open a file to the machine's other users nor lock the node out. Where its bits would do so, the file gets safe
//! ones, and an extended attribute records both. A file system without such attributes reports the safe bits.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use rustix::fs::XattrFlags;
use rustix::io::Errno;

use crate::LINUX;
use crate::files::file_path;

/// The requested bits and the real ones, each in two little-endian bytes. It is void once another program changes the real ones.
const ATTRIBUTE: &str = "user.euston.mode";
const BITS: u32 = 0o7777;

/// The flags of `open` that suffice for this module. They do not wait for a pipe's writer.
#[cfg(target_os = "linux")]
pub const OPEN_FLAGS: i32 = libc::O_PATH;
/// The flags of `open` that suffice for this module. They do not wait for a pipe's writer.
#[cfg(not(target_os = "linux"))]
pub const OPEN_FLAGS: i32 = libc::O_NONBLOCK;

/// The real bits of a file that has `current`. Other users only lose rights, so the sticky bit stays.
pub fn safe(current: u32, requested: u32, is_directory: bool) -> u32 {
    let (owner, inherited) = match is_directory {
        true => (0o700, 0o2077),
        false => (0o600 | requested & 0o100, 0o077),
    };
    owner | current & (requested & inherited | 0o1000)
}

/// The type and the visible bits of a file whose `st_mode` is `real`.
pub fn visible(file: &File, real: u32) -> u32 {
    let mut record = [0; 4];
    let length = match LINUX {
        true => rustix::fs::getxattr(file_path(file), ATTRIBUTE, &mut record),
        false => rustix::fs::fgetxattr(file, ATTRIBUTE, &mut record),
    };
    let record = u32::from_le_bytes(record);
    match length == Ok(4) && record >> 16 == real & BITS {
        true => real & !BITS | record & BITS,
        false => real,
    }
}

/// Sets the visible bits of a regular file or a directory.
///
/// # Errors
/// The system's, and `EPERM` for another type of file.
pub fn set(file: &File, requested: u32) -> io::Result<()> {
    let found = file.metadata()?;
    if !found.is_file() && !found.is_dir() {
        return Err(Errno::PERM.into());
    }
    let (real, path) = (
        safe(found.mode(), requested, found.is_dir()),
        file_path(file),
    );
    match LINUX {
        true => std::fs::set_permissions(&path, PermissionsExt::from_mode(real))?,
        false => file.set_permissions(PermissionsExt::from_mode(real))?,
    }
    if visible(file, real) == requested & BITS {
        return Ok(());
    }
    let record = (real << 16 | requested & BITS).to_le_bytes();
    let recorded = match LINUX {
        true => rustix::fs::setxattr(path, ATTRIBUTE, &record, XattrFlags::empty()),
        false => rustix::fs::fsetxattr(file, ATTRIBUTE, &record, XattrFlags::empty()),
    };
    match recorded {
        Err(Errno::NOTSUP) => Ok(()),
        other => Ok(other?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_mode_gives_rights_to_others_or_takes_them_from_the_owner() {
        for current in [0, 0o600, 0o644, 0o1777, 0o6755] {
            for requested in 0..=BITS {
                let [file, directory] = [false, true].map(|kind| safe(current, requested, kind));
                assert_eq!((file & 0o6600, directory & 0o4700), (0o600, 0o700));
                assert_eq!((file | directory) & 0o2077 & !(current & requested), 0);
                assert_eq!(directory & 0o1000, current & 0o1000);
            }
        }
    }

    #[test]
    fn the_requested_bits_are_visible_until_another_program_changes_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let file = file.as_file();
        let modes = || {
            let real = file.metadata().unwrap().mode();
            (visible(file, real) & BITS, real & BITS)
        };
        for (requested, real) in [(0o4777, 0o700), (0, 0o600), (0o600, 0o600), (0o644, 0o600)] {
            set(file, requested).unwrap();
            assert_eq!(modes(), (requested, real));
        }
        file.set_permissions(PermissionsExt::from_mode(0o640))
            .unwrap();
        assert_eq!(modes(), (0o640, 0o640));
    }
}
