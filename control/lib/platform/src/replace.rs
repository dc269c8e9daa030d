//! Atomic and durable replacement of a file.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Creates or replaces `path` with what `write` writes, and syncs the file and its directory. After a crash, `path` has the
/// whole old or the whole new content. Blocks.
///
/// The content is first written to `temporary`, which must be in the same directory and must not be used by a concurrent call.
/// The file gets the permissions `mode`, less the umask.
///
/// # Errors
/// The system's, or that of `write`. `temporary` is then removed, and `path` is unchanged unless only the last sync failed.
pub fn replace_file<T>(
    path: &Path,
    temporary: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<T>,
) -> io::Result<T> {
    // A leftover may have other permissions, or be a link. If it cannot be removed, creating the file fails.
    let _ = fs::remove_file(temporary);
    let mut options = File::options();
    options.write(true).create_new(true).mode(mode);
    let mut file = options.open(temporary)?;
    let replaced = write(&mut file).and_then(|value| commit(file, temporary, path).map(|()| value));
    if replaced.is_err() {
        let _ = fs::remove_file(temporary);
    }
    replaced
}

fn commit(file: File, temporary: &Path, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    // The directory may need the last free descriptor.
    drop(file);
    fs::rename(temporary, path)?;
    // The parent of a bare name would be the empty path.
    File::open(path.with_file_name("."))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn the_old_content_stays_until_the_new_one_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let [path, temporary] = ["file", "file.tmp"].map(|name| dir.path().join(name));
        fs::write(&path, "older").unwrap();
        let meanwhile = replace_file(&path, &temporary, 0o600, |file| {
            file.write_all(b"new")?;
            fs::read_to_string(&path)
        });
        assert_eq!(meanwhile.unwrap(), "older");
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
        assert!(!temporary.exists());
    }

    #[test]
    fn a_leftover_is_not_reused() {
        let dir = tempfile::tempdir().unwrap();
        let [path, temporary, other] = ["a", "b", "c"].map(|name| dir.path().join(name));
        fs::write(&other, "public").unwrap();
        symlink(&other, &temporary).unwrap();
        replace_file(&path, &temporary, 0o600, |file| file.write_all(b"secret")).unwrap();
        assert_eq!(fs::read_to_string(other).unwrap(), "public");
        assert_eq!(fs::symlink_metadata(path).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_failure_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let [path, temporary] = ["file", "file.tmp"].map(|name| dir.path().join(name));
        fs::write(&path, "old").unwrap();
        let full = io::ErrorKind::StorageFull;
        let written = replace_file::<()>(&path, &temporary, 0o600, |_| Err(full.into()));
        assert_eq!(written.unwrap_err().kind(), full);
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        assert!(!temporary.exists());

        let directory = dir.path().join("directory");
        fs::create_dir(&directory).unwrap();
        replace_file(&directory, &temporary, 0o600, |_| Ok(())).unwrap_err();
        assert!(!temporary.exists());
    }
}
