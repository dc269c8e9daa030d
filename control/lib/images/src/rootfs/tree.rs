//! The file tree that results from applying layers, as a pure data structure
//! (<https://github.com/opencontainers/image-spec/blob/main/layer.md>).
//!
//! Paths and symbolic links are resolved here, as they would be under `chroot`. The parent of every
//! node is a directory node, so writing the tree to disk never follows a link.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Component, Path, PathBuf};

use super::UnpackError;

/// Files, directories and links of one image.
pub(crate) const ENTRIES_MAX: usize = 200_000;
/// Half of Linux's `PATH_MAX`; the rest is for the node's data directory.
const PATH_BYTES_MAX: usize = 2048;
const DEPTH_MAX: usize = 100;
/// All paths and link targets together, which are held in memory.
pub(super) const NAMES_BYTES_MAX: usize = 64 << 20;
/// Symbolic links followed for one path, as on Linux.
const HOPS_MAX: usize = 40;
/// Path components looked up for one image. Bounds the CPU time that chains of links can cost.
const LOOKUPS_MAX: usize = 50 * ENTRIES_MAX;

/// Identifies the content of a file. Hard links have the same one.
pub(crate) type FileId = usize;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Node {
    Directory,
    File(FileId),
    Symlink(PathBuf),
}

/// One entry of a layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Add(Node),
    HardLink(PathBuf),
    /// Removes the path from lower layers.
    Whiteout,
    /// Removes the directory's children from lower layers.
    Opaque,
}

/// Nodes by relative path. The root is implicit.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    nodes: BTreeMap<PathBuf, Node>,
    names_bytes: usize,
    lookups: Cell<usize>,
    /// Until a symbolic link is added, resolving a path needs no search.
    has_had_links: bool,
}

struct Resolved {
    path: PathBuf,
    /// Resolution met an absolute path, or `..` at the root.
    needs_chroot: bool,
}

/// Normalizes a path of an archive to a relative one without `.` and `..`.
pub(crate) fn relative(path: &Path) -> Result<PathBuf, UnpackError> {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::ParentDir if !normal.pop() => {
                return Err(UnpackError::entry(path, "is outside the image's root"));
            }
            _ => {}
        }
    }
    Ok(normal)
}

impl Tree {
    /// Applies one layer. Whiteouts affect lower layers only, wherever they are in the archive.
    pub(crate) fn apply(&mut self, layer: Vec<(PathBuf, Change)>) -> Result<(), UnpackError> {
        // Whiteouts must not follow a lower link that this layer replaces.
        for (path, change) in &layer {
            if *change == Change::Add(Node::Directory)
                && matches!(self.nodes.get(path), Some(Node::Symlink(_)))
            {
                self.nodes.remove(path);
            }
        }
        for (path, change) in &layer {
            match change {
                Change::Whiteout => {
                    let path = self.resolve_parent(path)?;
                    self.remove_children(&path);
                    self.nodes.remove(&path);
                }
                Change::Opaque => self.remove_children(&self.resolve_all(path)?),
                Change::Add(_) | Change::HardLink(_) => {}
            }
        }
        for (path, change) in layer {
            match change {
                Change::Whiteout => {}
                Change::Opaque => self.add(&self.resolve_all(&path)?, Node::Directory)?,
                Change::Add(node) => self.add(&path, node)?,
                Change::HardLink(target) => match self.nodes.get(&self.resolve_parent(&target)?) {
                    None | Some(Node::Directory) => {
                        let problem = "is a hard link to a file that the image does not contain";
                        return Err(UnpackError::entry(&path, problem));
                    }
                    Some(node) => self.add(&path, node.clone())?,
                },
            }
        }
        Ok(())
    }

    /// The node at exactly this path.
    pub(super) fn get(&self, path: &Path) -> Option<&Node> {
        self.nodes.get(path)
    }

    /// Adds a node and its missing parents. Two directories merge; anything else is replaced.
    pub(crate) fn add(&mut self, path: &Path, node: Node) -> Result<(), UnpackError> {
        let path = self.resolve_parent(path)?;
        if path.as_os_str().is_empty() {
            return match node {
                Node::Directory => Ok(()),
                _ => Err(UnpackError::entry(Path::new("/"), "is not a directory")),
            };
        }
        check_length(&path)?;
        let parents = path.ancestors().skip(1);
        for parent in parents.take_while(|parent| !parent.as_os_str().is_empty()) {
            match self.nodes.get(parent) {
                Some(Node::Directory) => break,
                Some(_) => return Err(UnpackError::entry(parent, "is not a directory")),
                None => self.insert(parent.to_owned(), Node::Directory)?,
            }
        }
        if node != Node::Directory {
            self.remove_children(&path);
        }
        self.insert(path, node)
    }

    /// All nodes, parents first. Links that depend on `chroot` become relative ones to the same
    /// file: WASI does not follow absolute links, and on the host they would leave the image.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Result<(&Path, Node), UnpackError>> {
        self.nodes.iter().map(|(path, node)| {
            let Node::Symlink(target) = node else {
                return Ok((path.as_path(), node.clone()));
            };
            let target = match self.resolve(path)? {
                Some(resolved) if !resolved.needs_chroot => target.clone(),
                Some(resolved) => path_between(path, &resolved.path),
                // A loop stays a loop.
                None => path_between(path, path),
            };
            Ok((path.as_path(), Node::Symlink(target)))
        })
    }

    fn insert(&mut self, path: PathBuf, node: Node) -> Result<(), UnpackError> {
        self.names_bytes += path.as_os_str().len();
        if let Node::Symlink(target) = &node {
            self.names_bytes += target.as_os_str().len();
            self.has_had_links = true;
        }
        self.nodes.insert(path, node);
        if self.nodes.len() > ENTRIES_MAX || self.names_bytes > NAMES_BYTES_MAX {
            return Err(too_many_entries());
        }
        Ok(())
    }

    fn remove_children(&mut self, dir: &Path) {
        // Paths are ordered by component, so descendants directly follow their directory.
        let after = (Bound::Excluded(dir), Bound::Unbounded);
        let after = self.nodes.range::<Path, _>(after).map(|(path, _)| path);
        let children: Vec<_> = after.take_while(|p| p.starts_with(dir)).cloned().collect();
        for child in children {
            self.nodes.remove(&child);
        }
    }

    /// Follows links in all components but the last.
    fn resolve_parent(&self, path: &Path) -> Result<PathBuf, UnpackError> {
        match (path.parent(), path.file_name()) {
            (Some(parent), Some(name)) => Ok(self.resolve_all(parent)?.join(name)),
            _ => self.resolve_all(path),
        }
    }

    fn resolve_all(&self, path: &Path) -> Result<PathBuf, UnpackError> {
        let resolved = self.resolve(path)?.map(|resolved| resolved.path);
        resolved.ok_or_else(|| UnpackError::entry(path, "is a loop of symbolic links"))
    }

    /// Follows every link; `None` for a loop. The result need not exist.
    fn resolve(&self, path: &Path) -> Result<Option<Resolved>, UnpackError> {
        let mut pending: Vec<_> = path.components().rev().collect();
        let (mut path, mut needs_chroot, mut hops) = (PathBuf::new(), false, 0);
        self.count_lookups(pending.len())?;
        while let Some(component) = pending.pop() {
            match component {
                Component::CurDir => {}
                Component::RootDir | Component::Prefix(_) => {
                    path.clear();
                    needs_chroot = true;
                }
                Component::ParentDir => needs_chroot |= !path.pop(),
                Component::Normal(name) => {
                    path.push(name);
                    if self.has_had_links
                        && let Some(Node::Symlink(target)) = self.nodes.get(&path)
                    {
                        hops += 1;
                        if hops > HOPS_MAX {
                            return Ok(None);
                        }
                        self.count_lookups(target.components().count())?;
                        path.pop();
                        pending.extend(target.components().rev());
                    }
                }
            }
        }
        Ok(Some(Resolved { path, needs_chroot }))
    }

    fn count_lookups(&self, count: usize) -> Result<(), UnpackError> {
        self.lookups.set(self.lookups.get() + count);
        if self.lookups.get() > LOOKUPS_MAX {
            return Err(UnpackError::Invalid(format!(
                "resolving its paths and symbolic links takes more than {LOOKUPS_MAX} lookups"
            )));
        }
        Ok(())
    }
}

pub(super) fn too_many_entries() -> UnpackError {
    UnpackError::Invalid(format!(
        "it has more than {ENTRIES_MAX} files, or more than {NAMES_BYTES_MAX} bytes of file names"
    ))
}

pub(super) fn check_length(path: &Path) -> Result<(), UnpackError> {
    if path.as_os_str().len() > PATH_BYTES_MAX || path.components().count() > DEPTH_MAX {
        let problem =
            format!("exceeds the path limit of {PATH_BYTES_MAX} bytes and {DEPTH_MAX} levels");
        return Err(UnpackError::entry(path, problem));
    }
    Ok(())
}

/// The relative target that makes a link at `link` point to `target`.
fn path_between(link: &Path, target: &Path) -> PathBuf {
    let dir = link.parent().unwrap_or(link);
    let shared = dir.iter().zip(target).take_while(|(a, b)| a == b).count();
    let up = dir.iter().skip(shared).map(|_| Component::ParentDir);
    let path: PathBuf = up.chain(target.components().skip(shared)).collect();
    if path.as_os_str().is_empty() {
        return ".".into();
    }
    path
}
