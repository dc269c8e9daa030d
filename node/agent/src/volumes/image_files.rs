//! Puts the files of an unpacked image into a container's root directory.
//!
//! A read-only root gets hard links. A writable root gets copies, which share their blocks with the
//! image on file systems that support reflinks. Directories that the image declares read-only are mounted instead.

use super::{ContainerMounts, tree};
use cap_std::fs::Dir;
use euston_images::internal::RESERVED_DIRECTORY;
use euston_sandbox::{HostDir, Mount};
use std::any::Any;
use std::collections::{HashMap, HashSet};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

/// Beside a root: how many of its bytes came from the image.
const BASELINE: &str = "root.image-bytes";

/// The file system of an image.
pub(crate) struct ImageFiles {
    root: HostDir,
    /// Guest paths of the directories that are not copied.
    shared: Vec<String>,
}

impl ImageFiles {
    /// `lease` protects the directory from garbage collection.
    pub(crate) fn new(dir: PathBuf, lease: impl Any + Send + Sync) -> Self {
        Self {
            root: HostDir::kept(dir, lease),
            shared: Vec::new(),
        }
    }

    /// `directories` are absolute paths without links.
    pub(crate) fn sharing(mut self, directories: &[String]) -> Self {
        self.shared = directories.to_vec();
        self
    }

    /// Adds the mounts of the shared directories. One that a volume overlaps is treated like the other files.
    pub(crate) fn mount_shared(&mut self, seen: &mut ContainerMounts) {
        self.shared.retain(|dir| {
            let (mut volumes, mut files) = (seen.mounts.iter(), seen.files.iter());
            let contains = |mount: &Mount| Path::new(&mount.guest).starts_with(dir);
            !volumes.any(|mount| contains(mount) || Path::new(dir).starts_with(&mount.guest))
                && !files.any(contains)
        });
        seen.mounts.extend(self.shared.iter().map(|guest| Mount {
            host: HostDir::kept(self.host_path(guest), self.root.clone()),
            guest: guest.clone(),
            read_only: true,
        }));
    }

    fn host_path(&self, guest: &str) -> PathBuf {
        self.root.path().join(guest.trim_start_matches('/'))
    }

    /// Whether the image has a file, directory or link at this absolute path.
    pub(crate) fn contains(&self, path: &str) -> bool {
        let root = Dir::open_ambient_dir(self.root.path(), cap_std::ambient_authority());
        root.is_ok_and(|root| root.symlink_metadata(path.trim_start_matches('/')).is_ok())
    }

    /// Calls `visit` with each entry that belongs in a root, parents first.
    fn walk(&self, mut visit: impl FnMut(&Path, Metadata) -> io::Result<()>) -> io::Result<()> {
        let skipped = self.shared.iter().map(String::as_str);
        let skipped = skipped.chain([RESERVED_DIRECTORY]);
        let skipped = Vec::from_iter(skipped.map(|guest| self.host_path(guest)));
        let mut pending = vec![self.root.path().to_owned()];
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(dir)? {
                let entry = entry?;
                let path = entry.path();
                if !skipped.contains(&path) {
                    let metadata = entry.metadata()?;
                    pending.extend(metadata.is_dir().then(|| path.clone()));
                    visit(&path, metadata)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn size(&self) -> io::Result<tree::Size> {
        let (mut size, mut linked) = (tree::Size::default(), HashSet::new());
        self.walk(|_, metadata| {
            size.files += 1;
            if metadata.nlink() == 1 || linked.insert(metadata.ino()) {
                size.bytes += metadata.blocks() * 512;
            }
            Ok(())
        })?;
        Ok(size)
    }

    /// Fills the empty directory `root`, which no guest can access yet. `bytes` is from [`Self::size`].
    pub(super) fn populate(&self, root: &Path, bytes: u64, read_only: bool) -> io::Result<()> {
        fs::write(root.with_file_name(BASELINE), bytes.to_string())?;
        // Hard links within the image stay hard links.
        let mut copies: HashMap<u64, PathBuf> = HashMap::new();
        self.walk(|from, metadata| {
            let inner = from.strip_prefix(self.root.path());
            let to = root.join(inner.map_err(io::Error::other)?);
            if metadata.is_dir() {
                fs::create_dir(&to)?;
                fs::set_permissions(&to, Permissions::from_mode(0o755))?;
            } else if metadata.is_symlink() {
                symlink(fs::read_link(from)?, to)?;
            } else if let Some(copy) = copies.get(&metadata.ino()) {
                fs::hard_link(copy, to)?;
            } else if !read_only || fs::hard_link(from, &to).is_err() {
                let mut copy = File::create_new(&to)?;
                // This uses copy_file_range, which makes a reflink where it can.
                io::copy(&mut File::open(from)?, &mut copy)?;
                copy.set_modified(metadata.modified()?)?;
                // Guests copy these bits into archives. The data directory keeps other users out.
                copy.set_permissions(Permissions::from_mode(0o644))?;
                if metadata.nlink() > 1 {
                    copies.insert(metadata.ino(), to);
                }
            }
            Ok(())
        })
    }
}

/// The bytes in a container's directory that came from its image. As in Kubernetes, they do not
/// count as ephemeral storage.
pub(super) fn baseline(container_dir: &Path) -> u64 {
    let text = fs::read_to_string(container_dir.join(BASELINE));
    text.ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Removes a root directory and its baseline.
pub(super) fn remove(root: &Path) -> io::Result<()> {
    tree::remove(root)?;
    match fs::remove_file(root.with_file_name(BASELINE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_directories_are_mounted_unless_a_volume_overlaps_them() {
        let (image, container) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for dir in ["app", "lib", "data/a", "conf", RESERVED_DIRECTORY] {
            fs::create_dir_all(image.path().join(dir)).unwrap();
            fs::write(image.path().join(dir).join("file"), "1").unwrap();
        }
        let at = |guest: &str| Mount {
            host: container.path().into(),
            guest: guest.to_owned(),
            read_only: false,
        };
        let mut seen = ContainerMounts {
            mounts: vec![at("/data")],
            files: vec![at("/conf"), at("/")],
            ..ContainerMounts::default()
        };
        let shared = ["/lib", "/data/a", "/conf"].map(String::from);
        let mut files = ImageFiles::new(image.path().into(), ()).sharing(&shared);
        files.mount_shared(&mut seen);
        let [_, lib] = &seen.mounts[..] else {
            panic!("{seen:?}")
        };
        assert_eq!((&*lib.guest, lib.read_only), ("/lib", true));
        assert_eq!(lib.host.path(), image.path().join("lib"));
        let root = container.path().join("0.root");
        fs::create_dir(&root).unwrap();
        files.populate(&root, 0, false).unwrap();
        assert_eq!(files.size().unwrap(), tree::size(&root).unwrap());
        assert!(root.join("app/file").exists() && root.join("conf/file").exists());
        assert!(!root.join("lib").exists() && !root.join(RESERVED_DIRECTORY).exists());
    }
}
