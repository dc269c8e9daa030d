//! Walks a directory within the limits of an image.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use euston_site::names::uncompressed;

use super::named;
use crate::project::FILE;

/// For all directories of one image. Its layers are held in memory, and each must fit into the registry.
const BYTES_MAX: u64 = 500 << 20;
const ENTRIES_MAX: usize = 100_000;
/// Nodes unpack 100 levels.
const DEPTH_MAX: usize = 64;

/// A file or directory.
pub struct Entry {
    /// Relative to the listed directory.
    pub name: PathBuf,
    /// The listed directory, and the name.
    pub path: PathBuf,
    /// A link counts as its target.
    pub is_dir: bool,
}

/// Lists directories within common limits.
#[derive(Default)]
pub struct Lister {
    /// Canonical paths of files that are never listed.
    pub private: Vec<PathBuf>,
    /// About the entries that an image cannot have.
    pub warnings: Vec<String>,
    bytes: u64,
    entries: usize,
}

/// Whether a name is left out of a user's directory.
pub fn is_hidden(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    let plain = uncompressed(&name);
    (name.starts_with('.') && name != ".well-known") || plain == FILE || plain.ends_with(".env")
}

/// The names of the entries that are files.
pub fn file_names(entries: &[Entry]) -> BTreeSet<String> {
    let files = entries.iter().filter(|entry| !entry.is_dir);
    files
        .map(|entry| entry.name.to_string_lossy().into_owned())
        .collect()
}

impl Lister {
    /// Counts an entry of this size.
    pub fn count(&mut self, path: &Path, bytes: u64) -> anyhow::Result<()> {
        self.bytes = self.bytes.saturating_add(bytes);
        self.entries += 1;
        let (path, size) = (path.display(), BYTES_MAX >> 20);
        ensure!(
            self.bytes <= BYTES_MAX,
            "with {path}, the image exceeds {size} MiB"
        );
        ensure!(
            self.entries <= ENTRIES_MAX,
            "with {path}, the image exceeds {ENTRIES_MAX} entries"
        );
        Ok(())
    }

    /// Everything below `dir` whose names are not `skipped`, sorted, parents first. A link counts as its target, if that
    /// is listed itself.
    pub fn list(&mut self, dir: &Path, skipped: fn(&OsStr) -> bool) -> anyhow::Result<Vec<Entry>> {
        self.list_if(dir, &|name| name.iter().any(skipped), |_, _| Ok(true))
    }

    /// As [`Self::list`], with paths below `dir`. `takes` also gets the path of a link's target.
    pub(super) fn list_if(
        &mut self,
        dir: &Path,
        skipped: &dyn Fn(&Path) -> bool,
        mut takes: impl FnMut(&Entry, &Path) -> anyhow::Result<bool>,
    ) -> anyhow::Result<Vec<Entry>> {
        let cannot_read = |path: &Path| format!("cannot read {}", path.display());
        let root = dir.canonicalize().with_context(|| cannot_read(dir))?;
        let (mut entries, mut omitted) = (Vec::new(), Vec::new());
        // Each directory with the real paths of itself and its parents, which no link may repeat.
        let mut pending = vec![(PathBuf::new(), root.clone(), Vec::new())];
        while let Some((parent, real_parent, mut above)) = pending.pop() {
            let shown = dir.join(&parent);
            ensure!(
                above.len() < DEPTH_MAX,
                "{} is nested more than {DEPTH_MAX} deep",
                shown.display()
            );
            let found = fs::read_dir(&real_parent).with_context(|| cannot_read(&shown))?;
            above.push(real_parent);
            for found in found {
                let found = found.with_context(|| cannot_read(&shown))?;
                let name = parent.join(found.file_name());
                if skipped(&name) {
                    continue;
                }
                let path = dir.join(&name);
                let real = match found.file_type()?.is_symlink() {
                    true => found.path().canonicalize().ok(),
                    false => Some(found.path()),
                };
                let real = real.filter(|real| {
                    let inner = real.strip_prefix(&root);
                    inner.is_ok_and(|inner| !skipped(inner)) && !above.contains(real)
                });
                let target = real.and_then(|real| Some((real.metadata().ok()?, real)));
                let target = target.filter(|(kind, _)| kind.is_dir() || kind.is_file());
                let Some((metadata, real)) = target.filter(|_| name.to_str().is_some()) else {
                    self.count(&path, 0)?;
                    omitted.push(path);
                    continue;
                };
                if self
                    .private
                    .iter()
                    .any(|private| real.starts_with(private) && !root.starts_with(private))
                {
                    continue;
                }
                let is_dir = metadata.is_dir();
                let entry = Entry { name, path, is_dir };
                if takes(&entry, real.strip_prefix(&root)?)? {
                    self.count(&entry.path, if is_dir { 0 } else { metadata.len() })?;
                    pending.extend(is_dir.then(|| (entry.name.clone(), real, above.clone())));
                    entries.push(entry);
                }
            }
        }
        self.warn(omitted);
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn warn(&mut self, mut omitted: Vec<PathBuf>) {
        if omitted.is_empty() {
            return;
        }
        omitted.sort();
        let list = named(&omitted);
        self.warnings.push(format!(
            "the image lacks {list}: it takes only files and directories with UTF-8 names, and links to those that it takes from the same directory"
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn hidden_and_private_files_and_links_that_leave_are_not_listed() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().canonicalize().unwrap().join("site");
        for file in [
            "a/x",
            "b/y",
            ".env",
            ".git/z",
            ".well-known/w",
            "production",
            "a/euston.toml",
            "a/prod.env.gz",
            "../secret",
        ] {
            fs::create_dir_all(dir.join(file).parent().unwrap()).unwrap();
            fs::write(dir.join(file), "1").unwrap();
        }
        for (link, target) in [
            ("copy", "a/x"),
            ("a/b", "../b"),
            ("b/a", "../a"),
            ("out", "../secret"),
            ("env", ".env"),
            ("prod", "production"),
            ("dangling", "none"),
        ] {
            symlink(target, dir.join(link)).unwrap();
        }
        let mut lister = Lister::default();
        lister.private.push(dir.join("production"));
        let entries = lister.list(&dir, is_hidden).unwrap();
        let files = entries.iter().filter(|entry| !entry.is_dir);
        let files = Vec::from_iter(files.map(|entry| entry.name.to_str().unwrap()));
        assert_eq!(
            files,
            [".well-known/w", "a/b/y", "a/x", "b/a/x", "b/y", "copy"]
        );
        for name in ["out", "env", "dangling", "a/b/a"] {
            assert!(
                lister.warnings[0].contains(&format!("site/{name}\"")),
                "{name}"
            );
        }
        let large = fs::File::create(dir.join("large")).unwrap();
        large.set_len(BYTES_MAX).unwrap();
        let error = lister.list(&dir, is_hidden).err().unwrap().to_string();
        assert!(error.contains("large, the image exceeds"), "{error}");
    }
}
