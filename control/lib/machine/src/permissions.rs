//! Makes a data directory accessible to its owner only: what is in it, and what is created in it later.
//!
//! New files follow a default ACL rather than the umask, which would also apply to files that guests write to host paths.

use std::fs::{self, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::Mode;

/// The entries of a data directory that Euston creates. Others are left alone: `--data-dir .` is possible.
pub const OF_CLUSTER: &[&str] = &[
    "clock.json",
    "clock.new",
    "code",
    "data-log",
    "data-log.old",
    "images",
    "kubeconfig",
    "kubeconfig.tmp",
    "nodes",
    "pki",
    "restored-volumes",
    "restored.json",
    "shared-code",
    "store",
    "tokens",
];
/// The same for `euston store`.
pub const OF_STORE: &[&str] = &[
    "LOCK",
    "LOGS",
    "LOGS.tmp",
    "MEMBER",
    "MEMBER.tmp",
    "RESERVE",
    "log",
    "snapshots",
];

const GROUP_AND_OTHERS: u32 = 0o077;
/// Marks a directory that all users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Whether the contents of a directory, given relative to the data directory, belong to pods: volumes, and containers'
/// writable layers. Their modes are not changed, and their number does not delay the start.
fn holds_user_files(relative: &Path) -> bool {
    let parts: Vec<&str> = relative
        .iter()
        .map(|part| part.to_str().unwrap_or_default())
        .collect();
    match parts[..] {
        ["nodes", _, "volumes"] => true,
        ["nodes", _, "pods", .., name] => name.ends_with('~') || name.ends_with(".root"),
        _ => false,
    }
}

/// Restricts `root` and its `entries`, while no guest runs. What cannot be changed is logged, and does not stop the start.
pub fn restrict(root: &Path, entries: &[&str]) {
    let mut walk = Walk::default();
    walk.attempt(root, |_| {
        let metadata = fs::metadata(root)?;
        if metadata.permissions().mode() & STICKY != 0 {
            return Err(io::Error::other("it is a shared directory"));
        }
        restrict_mode(root, &metadata)
    });
    match walk.failures {
        0 => walk.set_default(root),
        _ => walk.needs_umask = true,
    }
    walk.finish(root, entries);
}

/// The same, but leaves `root` itself unchanged.
pub fn restrict_entries(root: &Path, entries: &[&str]) {
    let walk = Walk {
        needs_umask: true,
        ..Walk::default()
    };
    walk.finish(root, entries);
}

#[derive(Default)]
struct Walk {
    pending: Vec<PathBuf>,
    needs_umask: bool,
    failures: usize,
    first_failure: Option<String>,
}

impl Walk {
    fn finish(mut self, root: &Path, entries: &[&str]) {
        self.pending = entries.iter().map(PathBuf::from).collect();
        while let Some(relative) = self.pending.pop() {
            let path = root.join(&relative);
            self.attempt(&path, |walk| walk.visit(&path, &relative));
        }
        if self.needs_umask {
            tracing::info!("the data directory has no default ACL; setting the umask to 077");
            rustix::process::umask(Mode::RWXG | Mode::RWXO);
        }
        if let Some(first) = self.first_failure {
            tracing::warn!(
                failures = self.failures,
                "cannot make the data directory private: {first}"
            );
        }
    }

    fn attempt(&mut self, path: &Path, step: impl FnOnce(&mut Self) -> io::Result<()>) {
        if let Err(error) = step(self)
            && error.kind() != ErrorKind::NotFound
        {
            self.failures += 1;
            self.first_failure
                .get_or_insert(format!("{}: {error}", path.display()));
        }
    }

    fn set_default(&mut self, directory: &Path) {
        self.needs_umask |= euston_platform::files::create_private_below(directory).is_err();
    }

    fn visit(&mut self, path: &Path, relative: &Path) -> io::Result<()> {
        // An operator may link `store` to another disk. Links further down may be a guest's.
        let metadata = match relative.iter().count() {
            1 => fs::metadata(path)?,
            _ => fs::symlink_metadata(path)?,
        };
        if metadata.is_dir() {
            self.set_default(path);
        }
        if metadata.is_dir() || metadata.is_file() {
            restrict_mode(path, &metadata)?;
        }
        if metadata.is_dir() && !holds_user_files(relative) {
            for entry in fs::read_dir(path)? {
                self.pending.push(relative.join(entry?.file_name()));
            }
        }
        Ok(())
    }
}

/// Keeps the owner's permissions, so an executable stays one.
fn restrict_mode(path: &Path, metadata: &Metadata) -> io::Result<()> {
    let mode = metadata.permissions().mode();
    if mode & GROUP_AND_OTHERS == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & 0o700))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_eustons_own_files_are_restricted() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("data");
        let files = [
            ("data/store/log/1.raftlog", 0o644, 0o600),
            ("data/code/program", 0o755, 0o700),
            ("data/nodes/a/pods/p/main/0.log", 0o664, 0o600),
            ("data/nodes/a/pods/p/main/0.root/file", 0o644, 0o644),
            ("data/nodes/a/pods/p/volumes~/cache/file", 0o644, 0o644),
            ("data/nodes/a/volumes/pvc-1/file", 0o666, 0o666),
            ("data/notes.txt", 0o644, 0o644),
            ("disk/blob", 0o644, 0o600),
            ("outside/file", 0o644, 0o644),
        ];
        for (name, before, _) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, "").unwrap();
            fs::set_permissions(path, Permissions::from_mode(before)).unwrap();
        }
        symlink("../disk", root.join("images")).unwrap();
        symlink("../../outside", root.join("store/directory")).unwrap();
        symlink("../../outside/file", root.join("store/file")).unwrap();
        restrict(&root, OF_CLUSTER);
        fs::write(root.join("store/log/new"), "").unwrap();
        let mode = |name: &str| {
            dir.path()
                .join(name)
                .metadata()
                .unwrap()
                .permissions()
                .mode()
                & 0o777
        };
        for (name, _, after) in files {
            assert_eq!(mode(name), after, "{name}");
        }
        assert_eq!(mode("data/store/log/new"), 0o600);
        for name in ["data", "data/store/log", "data/nodes/a/volumes"] {
            assert_eq!(mode(name), 0o700, "{name}");
        }
    }
}
