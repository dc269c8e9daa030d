//! Records the files that a project's build writes. An ignore file does not apply to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::exclusions::is_environment;
use super::walk::is_hidden;
use crate::adapter;

const RECORD: &str = "generated.json";
const MARK: &str = "build-started";
const ENTRIES_MAX: usize = 500_000;

/// The change time of each file after the build that wrote it. A later edit makes it the user's file.
type Record = BTreeMap<PathBuf, (i64, i64)>;

fn changed(metadata: &Metadata) -> (i64, i64) {
    (metadata.ctime(), metadata.ctime_nsec())
}

fn record(project: &Path) -> Record {
    let bytes = fs::read(project.join(adapter::DIRECTORY).join(RECORD));
    serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default()
}

/// Paths relative to the project.
pub(super) fn read(project: &Path) -> BTreeSet<PathBuf> {
    let is_unchanged = |(path, time): &(PathBuf, _)| {
        (project.join(path).symlink_metadata()).is_ok_and(|now| changed(&now) == *time)
    };
    let all = record(project).into_iter();
    all.filter(is_unchanged).map(|(path, _)| path).collect()
}

/// A build that has begun.
pub(crate) struct Recorder {
    project: PathBuf,
    /// Of a file, because the file system's clock may differ from this process's.
    start: Metadata,
}

impl Recorder {
    pub(crate) fn start(project: &Path) -> anyhow::Result<Self> {
        let mark = adapter::directory(project)?.join(MARK);
        // It may not exist.
        let _ = fs::remove_file(&mark);
        let start = fs::File::create_new(&mark).and_then(|file| file.metadata());
        // The times of files advance in ticks of up to 10 ms.
        std::thread::sleep(std::time::Duration::from_millis(20));
        Ok(Self {
            project: project.to_owned(),
            start: start.with_context(|| format!("cannot write {}", mark.display()))?,
        })
    }

    /// Also after a failure, because the next build may not write the same files again.
    pub(crate) fn finish(self) -> anyhow::Result<()> {
        let (before, mut now) = (record(&self.project), Record::new());
        let (mut pending, mut entries) = (vec![PathBuf::new()], 0..ENTRIES_MAX);
        while let Some(directory) = pending.pop() {
            let found = fs::read_dir(self.project.join(&directory));
            for (entry, _) in found.into_iter().flatten().flatten().zip(&mut entries) {
                let (name, path) = (entry.file_name(), directory.join(entry.file_name()));
                let is_listed = !is_hidden(&name) && name.to_str().is_some();
                let Some(metadata) = entry.metadata().ok().filter(|_| is_listed) else {
                    continue;
                };
                if metadata.is_dir() {
                    pending.extend((!is_environment(&entry.path())).then_some(path));
                } else if self.is_output(&metadata, before.get(&path)) {
                    now.insert(path, changed(&metadata));
                }
            }
        }
        let path = adapter::directory(&self.project)?.join(RECORD);
        let written = fs::write(&path, serde_json::to_vec(&now)?);
        written.with_context(|| format!("cannot write {}", path.display()))
    }

    /// A copy may keep its source's modification time, and `chmod` changes only the change time.
    fn is_output(&self, file: &Metadata, recorded: Option<&(i64, i64)>) -> bool {
        let start = self.start.modified().ok();
        let is_written = file.modified().ok() > start || file.created().ok() > start;
        recorded == Some(&changed(file))
            || changed(file) > changed(&self.start) && (is_written || recorded.is_some())
    }
}
