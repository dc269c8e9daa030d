//! Reports the end of the WAL to the gate, and limits the WAL's size.
//!
//! SQLite's WAL hook is not used: it misses the commit of a statement that fails (`OR FAIL`) or is not stepped to its end.

use super::Cause;
use super::handle::Replica;
use super::wal::Position;
use crate::Error;
use crate::sqlite::database::Database;
use crate::sqlite::memory;
use rusqlite::MAIN_DB;
use rusqlite::wal::CheckpointMode;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A checkpoint runs once the WAL has grown by this much.
const INTERVAL_BYTES: u64 = 8 << 20;
/// How long a checkpoint waits for readers, while writers wait for it.
const PATIENCE: Duration = Duration::from_millis(20);
/// From this size, new readers wait until a checkpoint completes.
const PAUSE_BYTES: u64 = 16 << 20;
/// The range of the WAL's limit. A file above the lower bound is truncated instead of being reused.
const LIMIT_BYTES_MIN: u64 = 32 << 20;
const LIMIT_BYTES_MAX: u64 = 1 << 30;
/// The limit is at most this fraction of the free disk space.
const DISK_DIVISOR: u64 = 8;

/// For a session with the writer lock and no transaction. Returns the number of its commit, if it made one.
pub(super) fn settle(
    replica: &Replica,
    database: &Database,
    events: &[u8],
) -> Result<Option<u64>, Error> {
    let (wal, readers) = (replica.wal(), &replica.readers);
    let end =
        checkpoint(database, CheckpointMode::NOOP).and_then(|frames| Ok(wal.position(frames)?));
    let end = end.inspect_err(|error| {
        // No commit can follow one whose frames are unknown.
        let why = format!("cannot read the WAL of the database's owner: {error}");
        replica.close(Cause::Failed(why));
    })?;
    let commit = replica.settle(end, events);
    if !events.is_empty() && replica.output.lock().events.is_congested() {
        replica.wait_until_durable();
    }

    let incomplete = &replica.checkpointed_frames;
    let grown = end.frames().checked_sub(incomplete.load(Ordering::Relaxed));
    let [bytes, grown] = [end.frames(), grown.unwrap_or(end.frames())]
        .map(|frames| u64::from(frames) * wal.page_bytes() as u64);
    // A transaction that is rolled back leaves its frames in the file.
    let may_have_rolled_back = commit.is_none() || bytes == 0;
    let is_due = grown >= INTERVAL_BYTES
        || readers.is_drained()
        || may_have_rolled_back && readers.is_empty() && wal.file_bytes() > LIMIT_BYTES_MIN;
    // SQLite may overwrite the WAL after a checkpoint, so the servers must have all of it.
    if !is_due || !replica.wait_until_durable() {
        return Ok(commit);
    }
    let mut is_complete = restart(replica, database);
    if !is_complete && bytes >= limit(replica) {
        readers.evict(|session| replica.remove_session(session));
        is_complete = restart(replica, database);
    }
    match !is_complete && bytes >= PAUSE_BYTES {
        true => readers.pause(),
        false => readers.resume(),
    }
    incomplete.store(
        if is_complete { 0 } else { end.frames() },
        Ordering::Relaxed,
    );
    Ok(commit)
}

/// The size of the WAL at which readers are interrupted.
fn limit(replica: &Replica) -> u64 {
    let share = replica.wal().free_bytes() / DISK_DIVISOR;
    share
        .min(replica.bytes_max())
        .clamp(LIMIT_BYTES_MIN, LIMIT_BYTES_MAX)
}

/// Whether the next commit starts at the WAL's first frame.
fn restart(replica: &Replica, database: &Database) -> bool {
    let mode = match replica.wal().file_bytes() > LIMIT_BYTES_MIN {
        true => CheckpointMode::TRUNCATE,
        false => CheckpointMode::RESTART,
    };
    let timeout = std::mem::replace(&mut database.throttle.lock().lock_timeout, PATIENCE);
    let frames = checkpoint(database, mode);
    database.throttle.lock().lock_timeout = timeout;
    if frames == Ok(0) {
        replica.settle(Position::default(), &[]);
    }
    frames.is_ok()
}

/// Returns the number of frames in the WAL. The caller's memory limit cannot make it fail.
fn checkpoint(database: &Database, mode: CheckpointMode) -> Result<u32, Error> {
    let (connection, mut result) = (&database.connection, Ok((0, 0)));
    let _ = memory::without_failures(|| result = connection.wal_checkpoint_v2(Some(MAIN_DB), mode));
    u32::try_from(result?.0).map_err(|_| Error::Connection("it is not in WAL mode".into()))
}
