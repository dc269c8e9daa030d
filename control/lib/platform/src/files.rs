//! Paths of open files, preallocation, default permissions, and the memory file system.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};

use crate::{LINUX, descriptors};

/// A path that names the open regular file for as long as it stays open, even after a rename or removal.
pub fn file_path(file: &File) -> PathBuf {
    Path::new(descriptors::DIRECTORY).join(file.as_raw_fd().to_string())
}

/// A path that names the open directory, and below which its entries can be opened, for as long as it stays open.
///
/// On Linux the path resolves through the descriptor, so renames and symbolic links cannot redirect it. On macOS it
/// names the inode, which the kernel converts to a path on each use. That is weaker: a guest that can write to a parent
/// directory may redirect an access by substituting a symbolic link at that moment.
///
/// # Errors
/// On macOS, if the file system does not support access by inode.
pub fn directory_path(directory: &impl AsFd) -> io::Result<PathBuf> {
    if LINUX {
        let number = directory.as_fd().as_raw_fd();
        return Ok(Path::new(descriptors::DIRECTORY).join(number.to_string()));
    }
    inode_path(Path::new("/.vol"), directory)
}

/// `ROOT/DEVICE/INODE`, if that resolves to the open directory.
fn inode_path(root: &Path, directory: &impl AsFd) -> io::Result<PathBuf> {
    let open = rustix::fs::fstat(directory)?;
    let path = root.join(format!("{}/{}", open.st_dev, open.st_ino));
    match rustix::fs::stat(&path) {
        Ok(found) if (found.st_dev, found.st_ino) == (open.st_dev, open.st_ino) => Ok(path),
        _ => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "the file system does not support opening a directory by inode; use an APFS volume",
        )),
    }
}

/// Allocates disk blocks for a range at the end of a file, and extends the file. Without `fallocate`, writes zeros.
///
/// # Errors
/// The system's, including that of a full disk. The file may then be partly extended.
pub fn allocate(file: &mut File, offset: u64, bytes: u64) -> io::Result<()> {
    if bytes == 0 {
        return Ok(());
    }
    #[cfg(target_os = "linux")]
    match rustix::fs::fallocate(&*file, rustix::fs::FallocateFlags::empty(), offset, bytes) {
        Err(rustix::io::Errno::OPNOTSUPP) => {}
        result => return Ok(result?),
    }
    write_zeros(file, offset, bytes)
}

/// Writes at the end of a file that was not opened for appending, and returns the number of bytes written.
///
/// On Linux that is atomic. On macOS it is atomic only among the callers of this function in this process.
///
/// # Errors
/// The system's.
pub fn append(file: &File, bytes: &[u8]) -> io::Result<usize> {
    static APPENDING: std::sync::Mutex<()> = std::sync::Mutex::new(());
    #[cfg(target_os = "linux")]
    {
        use rustix::io::{Errno, ReadWriteFlags, pwritev2};
        match pwritev2(file, &[io::IoSlice::new(bytes)], 0, ReadWriteFlags::APPEND) {
            Err(Errno::NOSYS | Errno::OPNOTSUPP) => {}
            result => return Ok(result?),
        }
    }
    let _exclusive = APPENDING.lock();
    Ok(rustix::io::pwrite(file, bytes, file.metadata()?.len())?)
}

fn write_zeros(file: &mut File, offset: u64, bytes: u64) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    io::copy(&mut io::repeat(0).take(bytes), file).map(drop)
}

/// Makes files and directories that are created below `directory` from now on accessible to their owner only, whatever the
/// umask. Existing subdirectories are not affected.
///
/// # Errors
/// If the file system has no POSIX default ACLs, and always on macOS.
pub fn create_private_below(directory: &Path) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{XattrFlags, getxattr, setxattr};
        const NAME: &str = "system.posix_acl_default";
        // <linux/posix_acl_xattr.h>: version 2, then the tag, permissions and unused ID of owner, group and others.
        const ACL: [u8; 28] =
            *b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x04\0\0\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";
        let mut present = [0; ACL.len()];
        // Reading does not dirty the inode.
        if getxattr(directory, NAME, &mut present).is_ok() && present == ACL {
            return Ok(());
        }
        Ok(setxattr(directory, NAME, &ACL, XattrFlags::empty())?)
    }
    #[cfg(not(target_os = "linux"))]
    {
        let _ = directory;
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A world-writable directory whose files are held in memory. macOS has none.
pub fn shared_memory() -> Option<&'static Path> {
    Some(Path::new("/dev/shm")).filter(|path| path.is_dir())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::{MetadataExt, symlink};

    #[test]
    fn paths_of_open_files_survive_a_replacement() {
        let root = tempfile::tempdir().unwrap();
        let [dir, moved, other] = ["dir", "moved", "other"].map(|name| root.path().join(name));
        for (dir, text) in [(&dir, "original"), (&other, "replacement")] {
            fs::create_dir(dir).unwrap();
            fs::write(dir.join("file"), text).unwrap();
        }
        let [open_dir, open_file] = [&dir, &dir.join("file")].map(|path| File::open(path).unwrap());
        let paths = [
            directory_path(&open_dir).unwrap().join("file"),
            file_path(&open_file),
        ];
        fs::rename(&dir, moved).unwrap();
        symlink(other, dir).unwrap();
        for path in paths {
            assert_eq!(fs::read_to_string(path).unwrap(), "original");
        }
    }

    #[test]
    fn an_inode_path_must_resolve_to_the_open_directory() {
        let [root, dir] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let open = File::open(dir.path()).unwrap();
        let meta = open.metadata().unwrap();
        let path = root.path().join(format!("{}/{}", meta.dev(), meta.ino()));
        assert!(inode_path(root.path(), &open).is_err());
        fs::create_dir_all(&path).unwrap();
        assert!(inode_path(root.path(), &open).is_err());
        fs::remove_dir(&path).unwrap();
        symlink(dir.path(), &path).unwrap();
        assert_eq!(inode_path(root.path(), &open).unwrap(), path);
    }

    #[test]
    fn allocation_extends_the_file_and_keeps_its_contents() {
        for extend in [allocate, write_zeros] {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            fs::write(file.path(), "data").unwrap();
            extend(file.as_file_mut(), 4, 3).unwrap();
            assert_eq!(fs::read(file.path()).unwrap(), b"data\0\0\0");
        }
    }
}
