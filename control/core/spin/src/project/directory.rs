//! Bounded, optionally confined access to a project's files.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use crate::error::{Context, Result, fail};

/// Bounds the directory entries visited for one project.
const ENTRIES_MAX: usize = 200_000;
const DEPTH_MAX: usize = 64;

/// The directory of a manifest. Paths are given as the manifest spells them.
pub(super) struct Directory {
    root: PathBuf,
    confined: bool,
    entries: usize,
    /// Every path that was looked up.
    pub(super) inputs: BTreeSet<PathBuf>,
}

impl Directory {
    pub(super) fn open(root: &Path, confined: bool) -> Result<Self> {
        let root = root.canonicalize().at(root.display())?;
        Ok(Self {
            root,
            confined,
            entries: 0,
            inputs: BTreeSet::new(),
        })
    }

    /// Resolves symbolic links. `None` if the path does not exist.
    pub(super) fn find(&mut self, path: &str) -> Result<Option<PathBuf>> {
        use std::io::ErrorKind::{NotADirectory, NotFound};
        let joined = self.root.join(if self.confined {
            path.trim_start_matches('/')
        } else {
            path
        });
        let resolved = joined.canonicalize();
        self.inputs.insert(joined);
        match resolved {
            // Reported like a missing file, so that an image learns nothing about the node's files.
            Ok(resolved) if self.confined && !resolved.starts_with(&self.root) => Ok(None),
            Err(error) if self.confined || matches!(error.kind(), NotFound | NotADirectory) => {
                Ok(None)
            }
            resolved => resolved.map(Some).at(format_args!("{path:?}")),
        }
    }

    pub(super) fn read(&mut self, path: &str, bytes_max: u64) -> Result<Vec<u8>> {
        let Some(resolved) = self.find(path)? else {
            fail!("{path:?} does not exist");
        };
        let place = format!("cannot read {path:?}");
        let metadata = resolved.metadata().at(&place)?;
        if !metadata.is_file() {
            fail!("{path:?} is not a regular file");
        }
        if metadata.len() > bytes_max {
            fail!(
                "{path:?} has {} bytes; the size limit leaves {bytes_max}",
                metadata.len()
            );
        }
        let mut data = Vec::with_capacity(metadata.len() as usize);
        let file = fs::File::open(resolved).at(&place)?;
        file.take(bytes_max).read_to_end(&mut data).at(&place)?;
        Ok(data)
    }

    /// The files at most `levels` below a directory, relative to it. Follows symbolic links.
    pub(super) fn list(&mut self, directory: &str, levels: usize) -> Result<Vec<String>> {
        let mut files = Vec::new();
        let mut parents = Vec::new();
        let mut pending = vec![(String::new(), 0)];
        while let Some((relative, depth)) = pending.pop() {
            let path = format!("{directory}{relative}");
            let Some(resolved) = self.find(&path)? else {
                continue;
            };
            if resolved.is_file() {
                files.extend(relative.strip_prefix('/').map(str::to_owned));
            } else if resolved.is_dir() && depth < levels {
                parents.truncate(depth);
                if parents.contains(&resolved) || depth >= DEPTH_MAX {
                    fail!(
                        "{path:?} is a symbolic link loop, or more than {DEPTH_MAX} directories deep"
                    );
                }
                let names = self.names(&resolved).at(format_args!("{path:?}"))?;
                parents.push(resolved);
                pending.extend(
                    names
                        .iter()
                        .map(|name| (format!("{relative}/{name}"), depth + 1)),
                );
            }
        }
        Ok(files)
    }

    fn names(&mut self, directory: &Path) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(directory).at("cannot list")? {
            self.entries += 1;
            if self.entries > ENTRIES_MAX {
                fail!("the file patterns cover more than {ENTRIES_MAX} directory entries");
            }
            match entry.at("cannot list")?.file_name().into_string() {
                Ok(name) => names.push(name),
                Err(name) => fail!("file name {name:?} is not UTF-8"),
            }
        }
        Ok(names)
    }
}
