//! The node's `volumes` directory. All functions block.
//!
//! ```text
//! HANDLE            a volume
//! .records/HANDLE   the PersistentVolume to create if the API has none for it
//! .uploads/ID       an extracted archive that is not committed yet
//! .replaced/HANDLE  a volume's previous content, during a commit
//! .removed-HANDLE   a volume that is being removed
//! ```

use crate::volumes::tree;
use euston_platform::replace::replace_file;
use k8s_openapi::api::core::v1::PersistentVolume;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

const VOLUMES: &str = "volumes";
const RECORDS: &str = ".records";
const UPLOADS: &str = ".uploads";
const REPLACED: &str = ".replaced";
const REMOVED: &str = ".removed-";
/// An upload that is older was abandoned by its server.
const UPLOAD_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Serializes the renames of commits.
static COMMITS: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

#[derive(Clone)]
pub(crate) struct Directories {
    root: PathBuf,
}

/// Checks a name from the API, where users can also write volumes.
fn plain(name: &str) -> io::Result<&str> {
    let mut parts = Path::new(name).components();
    match (parts.next(), parts.next()) {
        (Some(Component::Normal(part)), None) if !name.starts_with('.') && part == name => Ok(name),
        _ => Err(io::Error::new(
            ErrorKind::InvalidInput,
            format!(
                "the volumeHandle {name:?} must be a directory name that contains no '/' and does not begin with '.'"
            ),
        )),
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn entries(dir: &Path) -> io::Result<Vec<fs::DirEntry>> {
    if_present(fs::read_dir(dir))?
        .into_iter()
        .flatten()
        .collect()
}

impl Directories {
    pub(crate) fn new(data_dir: &Path) -> Self {
        let root = data_dir.join(VOLUMES);
        Self { root }
    }

    /// The directory of a volume. Does not block.
    pub(crate) fn path(&self, handle: &str) -> io::Result<PathBuf> {
        Ok(self.root.join(plain(handle)?))
    }

    /// The target of a pod's link to a claim. A link that was made before the data directory was moved or copied still
    /// has the old location, `…/NODE/volumes/HANDLE`. Does not block.
    pub(crate) fn relocate(&self, target: PathBuf) -> PathBuf {
        let own = self.root.iter().rev().take(2);
        match target.file_name() {
            Some(handle) if target.iter().rev().skip(1).take(2).eq(own) => self.root.join(handle),
            _ => target,
        }
    }

    /// `None` if the directory does not exist.
    pub(crate) fn is_empty(&self, handle: &str) -> io::Result<Option<bool>> {
        let found = if_present(fs::read_dir(self.path(handle)?))?;
        Ok(found.map(|mut entries| entries.next().is_none()))
    }

    pub(crate) fn create(&self, handle: &str) -> io::Result<()> {
        fs::create_dir_all(self.path(handle)?)?;
        self.sync()
    }

    fn sync(&self) -> io::Result<()> {
        let mut both = self.root.ancestors().take(2);
        both.try_for_each(|dir| File::open(dir)?.sync_all())
    }

    /// Removes a volume. Its name disappears atomically.
    pub(crate) fn remove(&self, handle: &str) -> io::Result<()> {
        let (dir, removed) = (self.path(handle)?, self.removed(handle));
        // Left by an earlier attempt.
        tree::remove(&removed)?;
        if_present(fs::rename(dir, &removed))?;
        self.forget(handle)?;
        tree::remove(&removed)
    }

    fn removed(&self, name: &str) -> PathBuf {
        self.root.join(format!("{REMOVED}{name}"))
    }

    /// The directory for temporary files, on the volumes' disk.
    pub(crate) fn scratch(&self) -> io::Result<PathBuf> {
        let dir = self.root.join(UPLOADS);
        fs::create_dir_all(&dir).map(|()| dir)
    }

    /// Creates the empty directory of an upload, and removes abandoned ones.
    pub(crate) fn begin_upload(&self, id: &str) -> io::Result<PathBuf> {
        let uploads = self.scratch()?;
        for entry in entries(&uploads)? {
            let modified = entry.metadata().and_then(|found| found.modified());
            if modified.is_ok_and(|time| time.elapsed().unwrap_or_default() > UPLOAD_AGE_MAX) {
                tree::remove(&entry.path())?;
            }
        }
        let dir = uploads.join(plain(id)?);
        fs::create_dir(&dir).map(|()| dir)
    }

    pub(crate) fn abort_upload(&self, id: &str) -> io::Result<()> {
        tree::remove(&self.root.join(UPLOADS).join(plain(id)?))
    }

    /// Makes an upload the content of a volume. Without `replace`, it fails for a volume that has files.
    pub(crate) fn commit(&self, id: &str, handle: &str, replace: bool) -> io::Result<()> {
        let (upload, dir) = (self.root.join(UPLOADS).join(plain(id)?), self.path(handle)?);
        let (replaced, removed) = (self.root.join(REPLACED), self.removed(id));
        let previous = replaced.join(handle);
        {
            let _exclusive = COMMITS.lock();
            fs::metadata(&upload)?;
            let is_set_aside = replace && self.is_empty(handle)? == Some(false);
            if is_set_aside {
                fs::create_dir_all(&replaced)?;
                tree::remove(&previous)?;
                fs::rename(&dir, &previous)?;
            }
            // Replaces an empty directory, and fails for another.
            if let Err(error) = fs::rename(&upload, &dir) {
                if is_set_aside {
                    fs::rename(&previous, &dir)?;
                }
                return Err(error);
            }
            self.sync()?;
            if is_set_aside {
                fs::rename(&previous, &removed)?;
            }
        }
        tree::remove(&removed)
    }

    /// Undoes or completes what a crash interrupted, and removes all uploads. For the agent's start.
    pub(crate) fn recover(&self) -> io::Result<()> {
        for previous in entries(&self.root.join(REPLACED))? {
            let dir = self.root.join(previous.file_name());
            match dir.try_exists()? {
                true => tree::remove(&previous.path())?,
                false => fs::rename(previous.path(), dir)?,
            }
        }
        for entry in entries(&self.root)? {
            let name = entry.file_name();
            if name == UPLOADS || name.as_encoded_bytes().starts_with(REMOVED.as_bytes()) {
                tree::remove(&entry.path())?;
            }
        }
        Ok(())
    }

    /// Records the volume to create for a directory that the API loses track of.
    pub(crate) fn record(&self, handle: &str, volume: &PersistentVolume) -> io::Result<()> {
        let (records, text) = (self.root.join(RECORDS), serde_json::to_vec(volume)?);
        let path = records.join(plain(handle)?);
        if fs::read(&path).is_ok_and(|present| present == text) {
            return Ok(());
        }
        fs::create_dir_all(&records)?;
        let temporary = records.join(format!(".tmp{:x}", rand::random::<u64>()));
        replace_file(&path, &temporary, 0o600, |file| file.write_all(&text))
    }

    pub(crate) fn forget(&self, handle: &str) -> io::Result<()> {
        let path = self.root.join(RECORDS).join(plain(handle)?);
        if_present(fs::remove_file(path)).map(drop)
    }

    /// The records whose directories exist.
    pub(crate) fn records(&self) -> io::Result<Vec<PersistentVolume>> {
        let mut found = Vec::new();
        for entry in entries(&self.root.join(RECORDS))? {
            if self.root.join(entry.file_name()).is_dir()
                && let Some(text) = if_present(fs::read(entry.path()))?
            {
                found.extend(serde_json::from_slice(&text).ok());
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_is_a_plain_name() {
        let all = Directories::new(Path::new("/data"));
        assert_eq!(all.path("pvc-1").unwrap(), Path::new("/data/volumes/pvc-1"));
        for bad in [
            "", ".", "..", "../x", "a/b", "/etc", "a/", "./a", ".records",
        ] {
            assert!(all.path(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn links_follow_a_moved_data_directory_and_host_paths_stay() {
        let all = Directories::new(Path::new("/new/nodes/s1"));
        for (target, expect) in [
            ("/old/nodes/s1/volumes/v", "/new/nodes/s1/volumes/v"),
            ("/new/nodes/s1/volumes/v", "/new/nodes/s1/volumes/v"),
            ("/mnt/volumes/v", "/mnt/volumes/v"),
            ("/", "/"),
        ] {
            assert_eq!(all.relocate(target.into()), Path::new(expect));
        }
    }

    #[test]
    fn a_commit_replaces_files_only_on_request_and_survives_a_crash() {
        let data = tempfile::tempdir().unwrap();
        let all = Directories::new(data.path());
        let upload = |id: &str| fs::write(all.begin_upload(id).unwrap().join("file"), id).unwrap();
        let content = || fs::read_to_string(all.path("v").unwrap().join("file")).unwrap();
        upload("first");
        all.commit("first", "v", false).unwrap();
        upload("second");
        assert!(all.commit("second", "v", false).is_err());
        assert!(all.commit("absent", "v", true).is_err());
        assert_eq!(content(), "first");
        all.commit("second", "v", true).unwrap();
        assert_eq!(content(), "second");

        upload("third");
        fs::rename(all.path("v").unwrap(), all.root.join(REPLACED).join("v")).unwrap();
        all.recover().unwrap();
        assert_eq!(content(), "second");
        assert!(!all.root.join(UPLOADS).exists());
    }

    #[test]
    fn a_volume_is_removed_with_its_record_and_the_rest_of_an_earlier_attempt() {
        let data = tempfile::tempdir().unwrap();
        let all = Directories::new(data.path());
        all.create("v").unwrap();
        all.record("v", &PersistentVolume::default()).unwrap();
        assert_eq!(all.records().unwrap().len(), 1);
        fs::create_dir_all(all.removed("v").join("left")).unwrap();
        for _ in 0..2 {
            all.remove("v").unwrap();
        }
        assert_eq!(entries(&all.root).unwrap().len(), 1);
        assert!(entries(&all.root.join(RECORDS)).unwrap().is_empty());
    }
}
