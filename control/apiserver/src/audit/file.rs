//! The log file. Rotated files are named as kube-apiserver names them: `audit-2026-01-02T15-04-05.000.log`.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// When the log is rotated, and how long rotated files are kept. Zero disables a limit.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rotation {
    /// The size at which the file is rotated.
    pub size_bytes_max: u64,
    /// The number of rotated files.
    pub backups_max: usize,
    /// The age of a rotated file.
    pub age_days_max: u32,
}

pub(super) struct LogFile {
    file: File,
    /// `None` for the standard output, a pipe or a device, which are not rotated.
    path: Option<PathBuf>,
    size: u64,
    rotation: Rotation,
    /// Pruning waits for the first line, because the log is opened before the cluster time is known.
    is_pruned: bool,
}

impl LogFile {
    pub(super) fn open(path: &Path, rotation: Rotation) -> io::Result<Self> {
        let is_stdout = path == Path::new("-");
        let file = if is_stdout {
            File::from(io::stdout().as_fd().try_clone_to_owned()?)
        } else {
            let mut directory = DirBuilder::new();
            directory.recursive(true).mode(0o700).create(parent(path))?;
            let mut options = OpenOptions::new();
            options.append(true).create(true).mode(0o600).open(path)?
        };
        let metadata = file.metadata()?;
        let path = (!is_stdout && metadata.is_file()).then(|| path.to_owned());
        if path.is_some() {
            file.set_permissions(Permissions::from_mode(0o600))?;
        }
        Ok(LogFile {
            file,
            path,
            size: metadata.len(),
            rotation,
            is_pruned: false,
        })
    }

    /// Appends a whole line or nothing.
    pub(super) fn append(&mut self, line: &[u8], now: Timestamp) -> io::Result<()> {
        let limit = self.rotation.size_bytes_max;
        if limit > 0 && self.size > 0 && self.size + line.len() as u64 > limit {
            self.rotate(now)?;
        }
        if !std::mem::replace(&mut self.is_pruned, true)
            && let Some(path) = &self.path
        {
            prune(path, self.rotation, now);
        }
        if let Err(error) = self.file.write_all(line) {
            // A full disk can leave part of the line. The file may also have been truncated by another program.
            if self.path.is_some() && self.file.metadata()?.len() > self.size {
                self.file.set_len(self.size)?;
            }
            return Err(error);
        }
        self.size += line.len() as u64;
        Ok(())
    }

    fn rotate(&mut self, mut now: Timestamp) -> io::Result<()> {
        let Some(path) = &self.path else {
            return Ok(());
        };
        let (prefix, suffix) = affixes(path);
        let backup = loop {
            let time = now.strftime(TIME_FORMAT);
            let backup = path.with_file_name(format!("{prefix}{time}{suffix}"));
            if !backup.exists() {
                break backup;
            }
            now += SignedDuration::from_millis(1);
        };
        match fs::rename(path, backup) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        *self = Self::open(path, self.rotation)?;
        Ok(())
    }
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// What precedes and follows the time in the name of a rotated file.
fn affixes(path: &Path) -> (String, String) {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let extension = path
        .extension()
        .map(|e| format!(".{}", e.to_string_lossy()));
    (format!("{stem}-"), extension.unwrap_or_default())
}

/// Removes the rotated files that exceed the limits. A failure must not stop the log.
fn prune(path: &Path, rotation: Rotation, now: Timestamp) {
    let (prefix, suffix) = affixes(path);
    let entries = fs::read_dir(parent(path)).into_iter().flatten().flatten();
    let mut backups: Vec<(Timestamp, PathBuf)> = entries
        .filter_map(|entry| {
            let name = entry.file_name();
            let time = name
                .to_str()?
                .strip_prefix(&prefix)?
                .strip_suffix(&suffix)?;
            let time = DateTime::strptime(TIME_FORMAT, time).ok()?;
            Some((TimeZone::UTC.to_timestamp(time).ok()?, entry.path()))
        })
        .collect();
    backups
        .sort_by_cached_key(|(time, _)| (std::cmp::Reverse(euston_clock::age(*time, now)), *time));
    let age_max = SignedDuration::from_hours(24 * i64::from(rotation.age_days_max));
    for (newer, (time, backup)) in backups.iter().rev().enumerate() {
        let surplus = rotation.backups_max > 0 && newer >= rotation.backups_max;
        let expired =
            rotation.age_days_max > 0 && euston_clock::age(*time, now) > age_max.unsigned_abs();
        if (surplus || expired)
            && let Err(error) = fs::remove_file(backup)
        {
            tracing::warn!(%error, file = %backup.display(), "failed to remove a rotated audit log");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The contents of the files in the order of their names.
    fn contents(dir: &Path) -> Vec<String> {
        let mut paths: Vec<_> = fs::read_dir(dir)
            .unwrap()
            .flatten()
            .map(|e| e.path())
            .collect();
        paths.sort();
        paths
            .iter()
            .map(|p| fs::read_to_string(p).unwrap())
            .collect()
    }

    #[test]
    fn rotation_keeps_whole_lines_in_the_newest_private_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        fs::write(&path, "0\n").unwrap();
        let rotation = Rotation {
            size_bytes_max: 5,
            backups_max: 2,
            age_days_max: 0,
        };
        let mut file = LogFile::open(&path, rotation).unwrap();
        // All rotations fall into one millisecond.
        let now = Timestamp::now();
        for number in 1..7 {
            file.append(format!("{number}\n").as_bytes(), now).unwrap();
        }
        assert_eq!(contents(dir.path()), ["2\n3\n", "4\n5\n", "6\n"]);
        for entry in fs::read_dir(dir.path()).unwrap().flatten() {
            assert_eq!(
                entry.metadata().unwrap().permissions().mode() & 0o777,
                0o600
            );
        }
    }

    #[test]
    fn only_expired_backups_of_this_log_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("audit-2026-01-01T00-00-00.000.log", "expired"),
            ("audit-2026-01-30T00-00-00.000.log", "recent"),
            ("audit-notes.log", "notes"),
            ("other-2026-01-01T00-00-00.000.log", "other"),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let rotation = Rotation {
            age_days_max: 30,
            ..Rotation::default()
        };
        let now = "2026-02-01T00:00:00Z".parse().unwrap();
        prune(&dir.path().join("audit.log"), rotation, now);
        assert_eq!(contents(dir.path()), ["recent", "notes", "other"]);
    }
}
