//! Measures and removes directories with untrusted contents.
//!
//! A guest can nest directories beyond any path length or stack size. So nothing here is recursive,
//! and no symlink is followed.

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

/// The deepest nesting that is measured; each level holds a descriptor open.
const DEPTH_MAX: usize = 128;

/// What everything below a directory takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Size {
    /// Bytes on disk.
    pub(crate) bytes: u64,
    /// Includes directories and links.
    pub(crate) files: u64,
}

impl Size {
    /// What remains after `other`, if anything.
    pub(crate) fn without(self, other: Self) -> Self {
        self.combine(other, u64::saturating_sub)
    }

    pub(crate) fn fits(self, into: Self) -> bool {
        self.bytes <= into.bytes && self.files <= into.files
    }

    pub(crate) fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            bytes: with(self.bytes, other.bytes),
            files: with(self.files, other.files),
        }
    }
}

/// The operators wrap around, for running totals.
impl std::ops::Add for Size {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_add)
    }
}

impl std::ops::AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl std::ops::Sub for Size {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_sub)
    }
}

/// Measures the contents of a directory.
///
/// # Errors
/// An I/O error, or directories are nested too deeply.
pub(crate) fn size(dir: &Path) -> io::Result<Size> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    // The top directory may be a symlink that the node created.
    let top = rustix::fs::open(dir, flags, Mode::empty())?;
    let mut open = vec![Dir::new(top)?];
    let mut size = Size::default();
    let mut linked = std::collections::HashSet::new();
    while let Some(dir) = open.last_mut() {
        let Some(entry) = dir.read().transpose()? else {
            open.pop();
            continue;
        };
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        let here = dir.fd()?;
        // An entry that was removed meanwhile takes no space.
        let Ok(stat) = rustix::fs::statat(here, name, AtFlags::SYMLINK_NOFOLLOW) else {
            continue;
        };
        let bytes = u64::try_from(stat.st_blocks).unwrap_or(0) * 512;
        // A file with several hard links counts once.
        if stat.st_nlink == 1 || linked.insert(stat.st_ino) {
            size.bytes = size.bytes.saturating_add(bytes);
        }
        size.files += 1;
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            let Ok(inner) = rustix::fs::openat(here, name, flags | OFlags::NOFOLLOW, Mode::empty())
            else {
                continue;
            };
            let inner = Dir::new(inner)?;
            if open.len() >= DEPTH_MAX {
                let message = format!("directories are nested more than {DEPTH_MAX} deep");
                return Err(io::Error::other(message));
            }
            open.push(inner);
        }
    }
    Ok(size)
}

/// Treats "not found" as success.
fn gone(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}

/// How often an emptied directory may gain new entries. Each concurrent removal can cause that
/// once; more means that something is writing to it.
const REFILLED_MAX: usize = 100;

/// Removes a directory and its contents; a missing one is fine. Nothing may be writing to it, but
/// it or its parent may be removed concurrently.
///
/// Nested directories are first moved to the top, so that every path stays short.
///
/// # Errors
/// An I/O error.
pub(crate) fn remove(dir: &Path) -> io::Result<()> {
    let mut moved = 0_u64;
    let mut refilled = 0;
    // `false` if there is something in it again, which the next round finds.
    let mut remove_emptied = |dir: &Path| match fs::remove_dir(dir) {
        Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty && refilled < REFILLED_MAX => {
            refilled += 1;
            Ok(false)
        }
        outcome => gone(outcome).map(|()| true),
    };
    loop {
        let entries = match fs::read_dir(dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        let mut empty = true;
        for entry in entries {
            let entry = entry?;
            empty = false;
            if !entry.file_type()?.is_dir() {
                gone(fs::remove_file(entry.path()))?;
                continue;
            }
            let inside = match fs::read_dir(entry.path()) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                inside => inside?,
            };
            for inner in inside {
                let inner = inner?;
                if !inner.file_type()?.is_dir() {
                    gone(fs::remove_file(inner.path()))?;
                    continue;
                }
                // Guests may have used the name. An empty directory with it is replaced, which is
                // harmless.
                while let Err(error) = fs::rename(inner.path(), dir.join(format!(".{moved}"))) {
                    match error.kind() {
                        ErrorKind::DirectoryNotEmpty
                        | ErrorKind::AlreadyExists
                        | ErrorKind::NotADirectory => moved += 1,
                        ErrorKind::NotFound => break,
                        _ => return Err(error),
                    }
                }
                moved += 1;
            }
            remove_emptied(&entry.path())?;
        }
        if empty && remove_emptied(dir)? {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cap_std::ambient_authority;

    /// As a guest does it: from one open directory to the next.
    fn nest(dir: &Path, levels: usize) {
        let mut at = cap_std::fs::Dir::open_ambient_dir(dir, ambient_authority()).unwrap();
        let name = "d".repeat(200);
        for _ in 0..levels {
            at.create_dir(&name).unwrap();
            at.write("f", "x").unwrap();
            at = at.open_dir(&name).unwrap();
        }
    }

    #[test]
    fn what_is_deeper_than_any_path_is_long_can_be_removed() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("volume");
        fs::create_dir(&dir).unwrap();
        nest(&dir, 200);
        // Names that the removal itself would use.
        fs::write(dir.join(".0"), "").unwrap();
        fs::create_dir_all(dir.join(".1/.0")).unwrap();
        let outside = root.path().join("outside");
        fs::write(&outside, "stays").unwrap();
        std::os::unix::fs::symlink(root.path(), dir.join("link")).unwrap();
        assert!(size(&dir).unwrap_err().to_string().contains("128 deep"));
        remove(&dir).unwrap();
        assert!(!dir.exists() && outside.exists());
        remove(&dir).unwrap();
    }

    #[test]
    fn two_may_remove_the_same() {
        let root = tempfile::tempdir().unwrap();
        for round in 0..20 {
            let pod = root.path().join(round.to_string());
            let layer = pod.join("main/0.root");
            for number in 0..20 {
                fs::create_dir_all(layer.join(format!("a{number}/b/c"))).unwrap();
                fs::write(layer.join(format!("a{number}/b/f")), "x").unwrap();
            }
            std::thread::scope(|scope| {
                let inner = scope.spawn(|| remove(&layer));
                remove(&pod).unwrap();
                inner.join().unwrap().unwrap();
            });
            assert!(!pod.exists());
        }
    }

    #[test]
    fn usage_is_what_the_disk_says_and_follows_no_link() {
        let root = tempfile::tempdir().unwrap();
        let (dir, other) = (root.path().join("volume"), root.path().join("other"));
        fs::create_dir_all(dir.join("a/b")).unwrap();
        fs::create_dir(&other).unwrap();
        fs::write(other.join("large"), vec![1; 1 << 20]).unwrap();
        let empty = size(&dir).unwrap();
        std::os::unix::fs::symlink(&other, dir.join("link")).unwrap();
        fs::write(dir.join("a/b/f"), vec![1; 100_000]).unwrap();
        let full = size(&dir).unwrap();
        assert_eq!(full.files, empty.files + 2);
        let used = full.bytes - empty.bytes;
        assert!((100_000..200_000).contains(&used), "{used}");
        assert!(size(&root.path().join("none")).is_err());
    }
}
