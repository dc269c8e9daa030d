//! Keeps a data directory usable for the service's user after root has worked in it.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use rustix::fs::{Access, Dir, Mode, OFlags, access, openat};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::permissions::OF_CLUSTER;

/// Deeper than any of a server's files.
const DEPTH_MAX: usize = 8;

/// If this process is root's, gives the server's files that belong to root to the directory's owner.
///
/// # Errors
/// The system's.
pub fn return_to_owner(data_dir: &Path) -> anyhow::Result<()> {
    if !geteuid().is_root() || !data_dir.is_dir() {
        return Ok(());
    }
    let walk = || {
        let root = File::open(data_dir)?;
        let owner = root.metadata()?;
        if owner.uid() == 0 {
            return Ok(());
        }
        for entry in Dir::read_from(&root)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy();
            let is_own = OF_CLUSTER.iter().any(|own| name.starts_with(own));
            if is_own && name != "nodes" {
                give(
                    &root,
                    entry.file_name(),
                    (owner.uid(), owner.gid()),
                    DEPTH_MAX,
                )?;
            }
        }
        io::Result::Ok(())
    };
    walk().with_context(|| {
        format!(
            "cannot give the new files to the directory's owner; {}",
            remedy(data_dir)
        )
    })
}

/// Uses descriptors and skips links of both kinds, because the owner could point them to root's other files.
fn give(parent: &File, name: &CStr, owner: (u32, u32), depth: usize) -> io::Result<()> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match openat(parent, name, flags, Mode::empty()) {
        Err(Errno::LOOP | Errno::NOENT | Errno::NXIO) => return Ok(()),
        opened => File::from(opened?),
    };
    let found = file.metadata()?;
    if found.uid() == 0 && (found.is_dir() || found.is_file() && found.nlink() == 1) {
        fchown(&file, Some(owner.0), Some(owner.1))?;
    }
    if found.is_dir() && depth > 0 {
        for entry in Dir::read_from(&file)? {
            let entry = entry?;
            if ![c".", c"..", c"lost+found"].contains(&entry.file_name()) {
                give(&file, entry.file_name(), owner, depth - 1)?;
            }
        }
    }
    Ok(())
}

/// Checks that this user can use the keys, both logs and the images. A file that it cannot read would be taken for damaged.
///
/// # Errors
/// Names the first file that it cannot use.
pub fn check(data_dir: &Path) -> anyhow::Result<()> {
    let parts = ["pki", "store", "data-log", "images"];
    let find = |part| unusable(data_dir.join(part), part, DEPTH_MAX);
    if let Some((path, owner)) = parts.into_iter().find_map(find) {
        bail!(
            "{} belongs to the user {owner}, and this process runs as {}; {}",
            path.display(),
            geteuid().as_raw(),
            remedy(data_dir)
        );
    }
    Ok(())
}

fn unusable(path: PathBuf, part: &str, depth: usize) -> Option<(PathBuf, u32)> {
    let found = path.metadata().ok()?;
    let is_key = path
        .extension()
        .is_some_and(|end| end == "key" || end == "crt");
    let needed = match (part, found.is_dir()) {
        _ if path.ends_with("lost+found") => return None,
        // An administrator's copies.
        ("pki", _) if depth < DEPTH_MAX && !is_key => return None,
        ("pki", _) | ("images", false) => Access::READ_OK,
        _ => Access::READ_OK | Access::WRITE_OK,
    };
    if found.uid() != geteuid().as_raw() && access(&path, needed) == Err(Errno::ACCESS) {
        return Some((path, found.uid()));
    }
    let depth = depth.checked_sub(1).filter(|_| found.is_dir())?;
    let mut entries = path.read_dir().ok()?.flatten();
    entries.find_map(|entry| unusable(entry.path(), part, depth))
}

fn remedy(data_dir: &Path) -> String {
    format!(
        "run `sudo chown -R --reference={0} {0}`",
        data_dir.display()
    )
}
