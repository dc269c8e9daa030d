//! Detects changed files by polling, which also works on network file systems and when a build replaces a directory.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(50);

/// Inode, size and change time; `None` if the path does not exist.
type Stamp = Option<(u64, u64, i64, i64)>;

fn stamp(path: &Path) -> Stamp {
    let meta = path.metadata().ok()?;
    Some((meta.ino(), meta.len(), meta.ctime(), meta.ctime_nsec()))
}

/// The state of some files and directories at one time.
#[derive(PartialEq)]
pub(super) struct Snapshot(BTreeMap<PathBuf, Stamp>);

impl Snapshot {
    pub(super) fn take<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Self {
        Self(
            paths
                .into_iter()
                .map(|path| (path.clone(), stamp(path)))
                .collect(),
        )
    }

    /// Returns after a change, once the files have been stable for one interval.
    pub(super) async fn changed(&self) {
        let mut previous = None;
        loop {
            let started = Instant::now();
            let current = Self::take(self.0.keys());
            if current != *self && previous.as_ref() == Some(&current) {
                return;
            }
            previous = Some(current);
            // A large project is polled less often.
            tokio::time::sleep(INTERVAL.max(started.elapsed() * 10)).await;
        }
    }
}
