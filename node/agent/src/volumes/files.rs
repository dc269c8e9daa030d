//! Writes a volume's files, replacing all of them atomically.
//!
//! They are in a directory that the symlink `..data` points to, and the symlink is swapped, as in
//! Kubernetes' `AtomicWriter`. A reader that goes through `..data` sees one version or the next,
//! never a mixture.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

/// The pointer to the present set of files.
pub(super) const DATA: &str = "..data";

/// A file of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) bytes: Bytes,
    /// Its permission bits.
    pub(crate) mode: u32,
}

/// Files of a volume, by their path in it.
pub(crate) type Files = BTreeMap<String, File>;

/// Makes `dir` hold these files and no others.
pub(super) fn write(dir: &Path, files: &Files) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let old = fs::read_link(dir.join(DATA)).ok();
    if let Some(old) = &old
        && same(&dir.join(old), files)
    {
        return Ok(());
    }
    let number = old
        .as_ref()
        .and_then(|old| old.to_str()?.strip_prefix("..")?.parse::<u64>().ok())
        .unwrap_or(0)
        + 1;
    let name = format!("..{number}");
    let fresh = dir.join(&name);
    // A crash may have left it behind, half written.
    let _ = fs::remove_dir_all(&fresh);
    fs::create_dir(&fresh)?;
    fs::set_permissions(&fresh, Permissions::from_mode(0o755))?;
    for (path, file) in files {
        let path = fresh.join(path);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(&path, &file.bytes)?;
        fs::set_permissions(path, Permissions::from_mode(file.mode))?;
    }
    let pointer = dir.join("..data~");
    let _ = fs::remove_file(&pointer);
    symlink(&name, &pointer)?;
    fs::rename(&pointer, dir.join(DATA))?;
    let top: BTreeSet<&str> = files
        .keys()
        .filter_map(|path| path.split('/').next())
        .collect();
    for name in &top {
        let link = dir.join(name);
        if fs::symlink_metadata(&link).is_err() {
            symlink(Path::new(DATA).join(name), link)?;
        }
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        if !name.starts_with("..") && !top.contains(name) {
            fs::remove_file(entry.path())?;
        }
    }
    if let Some(old) = old {
        let _ = fs::remove_dir_all(dir.join(old));
    }
    Ok(())
}

fn same(dir: &Path, files: &Files) -> bool {
    fn count(dir: &Path) -> usize {
        let Ok(entries) = fs::read_dir(dir) else {
            return 0;
        };
        entries
            .flatten()
            .map(|entry| {
                if entry.path().is_dir() {
                    count(&entry.path())
                } else {
                    1
                }
            })
            .sum()
    }
    let is = |path: &Path, file: &File| {
        let mode = fs::metadata(path).map(|meta| meta.permissions().mode() & 0o7777);
        mode.is_ok_and(|mode| mode == file.mode)
            && fs::read(path).is_ok_and(|found| found == file.bytes)
    };
    count(dir) == files.len() && files.iter().all(|(path, file)| is(&dir.join(path), file))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(list: &[(&str, &'static str, u32)]) -> Files {
        let file = |text: &'static str, mode| File {
            bytes: Bytes::from_static(text.as_bytes()),
            mode,
        };
        list.iter()
            .map(|(path, text, mode)| ((*path).to_owned(), file(text, *mode)))
            .collect()
    }

    #[test]
    fn files_are_replaced_as_a_whole() {
        let root = tempfile::tempdir().unwrap();
        let read = |path: &str| fs::read_to_string(root.path().join(path)).ok();
        write(
            root.path(),
            &files(&[("a", "1", 0o644), ("sub/b", "2", 0o644)]),
        )
        .unwrap();
        assert_eq!(
            (read("a").as_deref(), read("sub/b").as_deref()),
            (Some("1"), Some("2"))
        );
        // A reader that has the old set open still sees all of it.
        let now = files(&[("a", "3", 0o644), ("c", "4", 0o400)]);
        write(root.path(), &now).unwrap();
        assert_eq!(
            (read("a").as_deref(), read("c").as_deref()),
            (Some("3"), Some("4"))
        );
        assert_eq!(read("sub/b"), None, "what is no longer there goes");
        let mode = |path: &str| {
            let meta = fs::metadata(root.path().join(path)).unwrap();
            meta.permissions().mode() & 0o777
        };
        assert_eq!((mode("a"), mode("c")), (0o644, 0o400));
        let pointer = || fs::read_link(root.path().join(DATA)).unwrap();
        let before = pointer();
        write(root.path(), &now).unwrap();
        assert_eq!(pointer(), before, "no change, no write");
        write(root.path(), &files(&[("a", "3", 0o600), ("c", "4", 0o400)])).unwrap();
        assert_ne!(pointer(), before, "a mode is a change");
    }

    #[test]
    fn a_reader_never_sees_two_states_at_once() {
        let root = tempfile::tempdir().unwrap();
        let state = |text: &'static str| files(&[("a", text, 0o644), ("b", text, 0o644)]);
        write(root.path(), &state("0")).unwrap();
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                for round in 0..200 {
                    write(root.path(), &state(if round % 2 == 0 { "1" } else { "0" })).unwrap();
                }
            });
            while !writer.is_finished() {
                // A program that needs both files resolves the symlink once.
                let Ok(data) = fs::read_link(root.path().join(DATA)) else {
                    panic!("the pointer was gone for a moment");
                };
                let read = |name: &str| fs::read(root.path().join(&data).join(name));
                if let (Ok(a), Ok(b)) = (read("a"), read("b")) {
                    assert_eq!(a, b);
                }
            }
        });
    }
}
