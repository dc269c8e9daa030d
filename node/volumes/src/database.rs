//! Consistent copies of SQLite databases that are in use.
//!
//! A database is never opened with SQLite. A guest with its own SQLite takes no locks that the host sees, so the host would
//! roll back its open transaction. Instead, the database and its journals are copied during an interval in which none of them
//! changes. Such a copy is the state after a crash, from which SQLite recovers.

use std::any::Any;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cap_std::fs::{Dir, Metadata, MetadataExt};

use crate::if_present;

const MAGIC: &[u8; 16] = b"SQLite format 3\0";
const JOURNALS: [&str; 2] = ["-journal", "-wal"];
/// The directory by which SQLite locks a database where it has no file locks.
const LOCK: &str = ".lock";
/// Exceeds the resolution of file times, which is a scheduler tick.
const TICK: Duration = Duration::from_millis(20);
/// The same on file systems that store whole seconds.
const COARSE_TICK: Duration = Duration::from_millis(2020);
/// The longest pause of the writers. Then the export fails.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Copied between two checks of that limit.
const STEP_BYTES: u64 = 64 << 20;

/// The guests that may write to a volume during its export.
pub struct Writers<'a> {
    /// A directory for the copy of one database at a time.
    pub scratch: &'a Path,
    /// Pauses them until the result is dropped.
    pub pause: &'a dyn Fn() -> Box<dyn Any>,
}

/// Reserves a number of bytes in [`Writers::scratch`]. The result is dropped once they are written.
pub type Reserve<'a> = &'a dyn Fn(u64) -> io::Result<Box<dyn Send + Sync>>;

/// A copy of one file of a database.
pub(crate) struct Copied {
    pub(crate) name: OsString,
    pub(crate) original: Metadata,
    pub(crate) content: File,
}

/// Changes with every write.
pub(crate) fn stamp(metadata: &Metadata) -> (u64, u64, i64, i64) {
    let (seconds, nanos) = (metadata.ctime(), metadata.ctime_nsec());
    (metadata.ino(), metadata.len(), seconds, nanos)
}

fn with_suffix(name: &OsStr, suffix: &str) -> OsString {
    OsString::from_iter([name, suffix.as_ref()])
}

fn regular_file(dir: &Dir, name: &OsStr) -> Option<Metadata> {
    dir.symlink_metadata(name).ok().filter(Metadata::is_file)
}

fn has_magic(dir: &Dir, name: &OsStr) -> bool {
    let mut start = [0; MAGIC.len()];
    let read = |mut file: cap_std::fs::File| file.read_exact(&mut start);
    regular_file(dir, name).is_some() && dir.open(name).and_then(read).is_ok() && start == *MAGIC
}

/// Whether a regular file is a database. One in its first transaction is empty, and has a journal.
pub(crate) fn is_database(dir: &Dir, name: &OsStr) -> bool {
    let has_journal = |suffix| regular_file(dir, &with_suffix(name, suffix)).is_some();
    has_magic(dir, name) || JOURNALS.into_iter().any(has_journal)
}

fn without_suffix<'a>(name: &'a OsStr, suffix: &str) -> Option<&'a OsStr> {
    let stem = name.as_bytes().strip_suffix(suffix.as_bytes());
    stem.map(OsStr::from_bytes)
}

fn stem_of_journal(name: &OsStr) -> Option<&OsStr> {
    JOURNALS.iter().find_map(|one| without_suffix(name, one))
}

/// Whether a regular file is copied together with a database. A journal has no journals.
pub(crate) fn is_journal(dir: &Dir, name: &OsStr) -> bool {
    stem_of_journal(name)
        .is_some_and(|stem| stem_of_journal(stem).is_none() && regular_file(dir, stem).is_some())
}

/// Whether a directory is a database's lock, which would stay locked in a copy.
pub(crate) fn is_lock(dir: &Dir, name: &OsStr) -> bool {
    without_suffix(name, LOCK).is_some_and(|stem| has_magic(dir, stem))
        && dir.read_dir(name).is_ok_and(|mut all| all.next().is_none())
}

/// Copies a database and its journals. The writers are paused only if it changes during the first attempt.
pub(crate) fn snapshot(
    dir: &Dir,
    name: &OsStr,
    writers: &Writers<'_>,
    reserve: Reserve<'_>,
) -> io::Result<Vec<Copied>> {
    let mut names = vec![name.to_owned()];
    if stem_of_journal(name).is_none() {
        names.extend(JOURNALS.map(|suffix| with_suffix(name, suffix)));
    }
    if let Some(copies) = attempt(dir, &names, writers.scratch, reserve, None)? {
        return Ok(copies);
    }
    let deadline = Instant::now() + PAUSE_MAX;
    let mut _paused;
    loop {
        // Repeated for containers that have started since.
        _paused = (writers.pause)();
        if let Some(copies) = attempt(dir, &names, writers.scratch, reserve, Some(deadline))? {
            return Ok(copies);
        }
        check_deadline(Some(deadline))?;
    }
}

fn check_deadline(deadline: Option<Instant>) -> io::Result<()> {
    match deadline {
        Some(deadline) if Instant::now() >= deadline => Err(io::Error::other(format!(
            "the database is being written, and no consistent copy was possible within {PAUSE_MAX:?}"
        ))),
        _ => Ok(()),
    }
}

/// `None` if a file changed meanwhile.
fn attempt(
    dir: &Dir,
    names: &[OsString],
    scratch: &Path,
    reserve: Reserve<'_>,
    deadline: Option<Instant>,
) -> io::Result<Option<Vec<Copied>>> {
    let observe =
        || -> Vec<Option<Metadata>> { names.iter().map(|name| regular_file(dir, name)).collect() };
    let before = observe();
    let is_unchanged = || {
        let stamps = |one: &Option<Metadata>| one.as_ref().map(stamp);
        observe().iter().map(stamps).eq(before.iter().map(stamps))
    };
    // A further write within the tick of the last one would leave no trace in the file's time.
    let wait = before.iter().flatten().map(rest_of_tick).max();
    std::thread::sleep(wait.unwrap_or_default());
    let mut copies = Vec::new();
    for (name, original) in names.iter().zip(&before) {
        let Some(original) = original.clone() else {
            continue;
        };
        let Some(file) = if_present(dir.open(name))? else {
            return Ok(None);
        };
        let _reserved = reserve(original.len())?;
        let (file, mut content) = (file.into_std(), tempfile::tempfile_in(scratch)?);
        loop {
            check_deadline(deadline)?;
            if !is_unchanged() {
                return Ok(None);
            }
            if io::copy(&mut (&file).take(STEP_BYTES), &mut content)? == 0 {
                break;
            }
        }
        content.rewind()?;
        copies.push(Copied {
            name: name.clone(),
            original,
            content,
        });
    }
    Ok(is_unchanged().then_some(copies))
}

fn rest_of_tick(metadata: &Metadata) -> Duration {
    let tick = match metadata.ctime_nsec() {
        0 => COARSE_TICK,
        _ => TICK,
    };
    // Rounded up.
    let changed = Duration::from_secs(u64::try_from(metadata.ctime()).unwrap_or(0) + 1);
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    match now.unwrap_or_default().saturating_sub(changed) > tick {
        true => Duration::ZERO,
        false => tick,
    }
}
