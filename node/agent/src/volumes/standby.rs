//! The files of a warm standby (`crate::standby`), as its pod had them at its start.
//!
//! It gets a new root, as the next pod will. Files that the node wrote are hard links to the pod's,
//! so they outlive the pod.

use super::tree;
use euston_sandbox::{HostDir, Mount};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The prefix of standby directories. They are beside those of pods, so a starting agent removes
/// them as orphans.
pub(super) const PREFIX: &str = "standin~";

/// The directory of a warm standby. It is removed when this is dropped.
pub(crate) struct StandbyDir(PathBuf);

impl StandbyDir {
    /// Chooses a name beside the directories of pods. It is random, because an earlier agent's may still exist.
    pub(crate) fn new(pods: &Path, namespace: &str) -> Self {
        Self(pods.join(format!("{PREFIX}{namespace}_{}", rand::random::<u64>())))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for StandbyDir {
    fn drop(&mut self) {
        let dir = std::mem::take(&mut self.0);
        let remove = move || {
            if let Err(error) = tree::remove(&dir) {
                tracing::warn!(dir = %dir.display(), %error, "cannot remove the files of a warm standby");
            }
        };
        // On a blocking thread, because guests may have created many files.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

/// Recreates the mounts. Apart from the root, only the node may write to them.
///
/// # Errors
/// An I/O error.
pub(crate) fn again(pods: &Path, namespace: &str, mounts: &[Mount]) -> io::Result<Arc<[Mount]>> {
    if mounts.is_empty() {
        return Ok(Arc::default());
    }
    let dir = Arc::new(StandbyDir::new(pods, namespace));
    let once_more = |(index, mount): (usize, &Mount)| -> io::Result<Mount> {
        let path = dir.0.join(index.to_string());
        let host = match mount.host.made_again(&path) {
            Some(made) => made,
            // A directory of the image.
            None if !mount.host.path().starts_with(pods) => return Ok(mount.clone()),
            None => {
                link_files(mount.host.path(), &path)?;
                HostDir::from(path)
            }
        };
        Ok(Mount {
            host: host.keeping(dir.clone()),
            guest: mount.guest.clone(),
            read_only: mount.read_only,
        })
    };
    mounts.iter().enumerate().map(once_more).collect()
}

fn link_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        // Skip the entries that the node uses for atomic updates.
        let is_own = name.as_encoded_bytes().starts_with(b"..");
        if !is_own {
            fs::hard_link(fs::canonicalize(entry.path())?, to.join(name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::files::{self, File};

    #[test]
    fn a_server_finds_the_files_of_its_pod_when_that_is_gone() {
        let pods = tempfile::tempdir().unwrap();
        let pod = pods.path().join("pod");
        let token = File {
            bytes: "t".into(),
            mode: 0o600,
        };
        let volume = pod.join("volume");
        files::write(&volume, &[("token".to_owned(), token)].into()).unwrap();
        let root = HostDir::made(pod.join("0.root"), |path| {
            fs::create_dir_all(path.join("tmp"))
        });
        root.ready().unwrap();
        fs::write(root.path().join("tmp/old"), "").unwrap();
        let mounts = [("/", root, false), ("/secrets", volume.into(), true)];
        let mounts = mounts.map(|(guest, host, read_only)| Mount {
            host,
            guest: guest.to_owned(),
            read_only,
        });
        let again = again(pods.path(), "shop", &mounts).unwrap();
        tree::remove(&pod).unwrap();
        let [root, secrets] = &again[..] else {
            panic!("{again:?}")
        };
        assert_eq!((&*root.guest, root.read_only), ("/", false));
        assert_eq!((&*secrets.guest, secrets.read_only), ("/secrets", true));
        let root = root.host.ready().unwrap();
        assert!(root.join("tmp").is_dir() && !root.join("tmp/old").exists());
        let secrets = fs::read_dir(secrets.host.ready().unwrap()).unwrap();
        let secrets: Vec<_> = secrets.map(|file| fs::read(file.unwrap().path())).collect();
        assert_eq!(secrets.len(), 1);
        assert_eq!(secrets[0].as_ref().unwrap(), b"t");
        drop(again);
        assert_eq!(fs::read_dir(pods.path()).unwrap().count(), 0);
    }
}
