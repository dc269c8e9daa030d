//! Writes the log: on the calling thread for a sole member and during recovery, and on its own
//! thread in a group.
//!
//! Parts that arrive during one sync form the next write, so the busier the store is, the more
//! requests share a sync. Each write is a single record, and none begins before the previous one is
//! synced. An intact record after a broken one therefore shows damage, not a crash (see
//! [`crate::node::audit`]).

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use parking_lot::{Condvar, Mutex};
use raft::eraftpb::{Entry, HardState};
use raft_engine::{Command, LogBatch};

use super::serial::{self, Serial};
use super::{Entries, GROUP, HARD_STATE_KEY, LogEngine, Position, TRUNCATED_KEY};
use crate::error::StopCause;
use crate::node::core::panicked;
use crate::node::fs::DiskHealth;

/// Bytes that may wait to be written, the same as the default limit on queued requests. Beyond it,
/// the caller blocks.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The log's files, and whether they can still be relied on.
pub(super) struct Files {
    pub(super) engine: Arc<LogEngine>,
    pub(super) health: Arc<DiskHealth>,
    pub(super) dir: Arc<Path>,
    pub(super) serial: Serial,
}

impl Files {
    pub(super) fn write(&self, batch: &mut LogBatch) -> Result<(), StopCause> {
        let number = self.serial.next();
        batch
            .put(GROUP, serial::KEY.to_vec(), number.to_le_bytes().to_vec())
            .map_err(|error| self.failed("encoding for the log in", error))?;
        let written = self
            .engine
            .write(batch, true)
            .map_err(|error| self.failed("writing to the log in", error));
        // A failed sync takes precedence, because it made the disk's content unknown.
        match self.health.failure() {
            Some(error) => Err(StopCause::Disk {
                what: format!("syncing the log in {}", self.dir.display()),
                error,
            }),
            None => written.map(|_| self.serial.record_synced(number)),
        }
    }

    pub(super) fn failed(&self, what: &str, error: impl std::fmt::Display) -> StopCause {
        StopCause::Disk {
            what: format!("{what} {}", self.dir.display()),
            error: error.to_string().into(),
        }
    }

    fn append(&self, part: &Part) -> Result<(), StopCause> {
        let mut batch = LogBatch::with_capacity(2);
        batch
            .add_entries::<Entries>(GROUP, &part.entries)
            .and_then(|()| batch.put_message(GROUP, HARD_STATE_KEY.to_vec(), &part.hard_state))
            .map_err(|error| self.failed("encoding for the log in", error))?;
        if let Some(Position { index, term }) = part.truncated {
            let truncated = Entry {
                index,
                term,
                ..Entry::default()
            };
            batch.add_command(GROUP, Command::Compact { index: index + 1 });
            batch
                .put_message(GROUP, TRUNCATED_KEY.to_vec(), &truncated)
                .map_err(|error| self.failed("encoding for the log in", error))?;
        }
        self.write(&mut batch)
    }
}

/// A part of the log that is to be written.
pub(super) struct Part {
    /// The value of [`Writer::written`] once it is written; 0 leaves that unchanged.
    pub(super) number: u64,
    pub(super) entries: Vec<Entry>,
    pub(super) hard_state: HardState,
    /// The entry up to which the log is compacted with this write.
    pub(super) truncated: Option<Position>,
    /// Memory that the entries take.
    pub(super) bytes: usize,
}

impl Part {
    /// Merges two consecutive parts.
    fn and(mut self, later: Self) -> Self {
        if self.entries.is_empty() {
            self.entries = later.entries;
        } else {
            self.entries.extend(later.entries);
        }
        Self {
            number: self.number.max(later.number),
            entries: self.entries,
            hard_state: later.hard_state,
            truncated: later.truncated.or(self.truncated),
            bytes: self.bytes + later.bytes,
        }
    }
}

/// See the module.
pub(super) struct Writer {
    pub(super) files: Arc<Files>,
    by: By,
}

enum By {
    /// The calling thread writes. Holds the number of the last part written.
    Caller(u64),
    Thread {
        queue: Arc<WriteQueue>,
        /// `None` once it has been joined.
        thread: Option<JoinHandle<()>>,
    },
}

impl Writer {
    pub(super) fn new(files: Files) -> Self {
        Self {
            files: Arc::new(files),
            by: By::Caller(0),
        }
    }

    /// Moves further writes to a thread, which calls `wake` after each.
    pub(super) fn start_thread(&mut self, wake: impl Fn() + Send + 'static) -> io::Result<()> {
        let By::Caller(written) = self.by else {
            return Ok(());
        };
        let queue = Arc::new(WriteQueue::default());
        queue.state.lock().written = written;
        let (files, at) = (Arc::clone(&self.files), Arc::clone(&queue));
        let thread = thread::Builder::new()
            .name("raft-log".to_owned())
            .spawn(move || at.serve(&files, wake))?;
        self.by = By::Thread {
            queue,
            thread: Some(thread),
        };
        Ok(())
    }

    pub(super) fn has_thread(&self) -> bool {
        matches!(self.by, By::Thread { .. })
    }

    /// Accepts the next part. Blocks only if too much is queued, or if there is no thread.
    pub(super) fn append(&mut self, part: Part) -> Result<(), StopCause> {
        match &mut self.by {
            By::Caller(written) => {
                self.files.append(&part)?;
                *written = part.number.max(*written);
                Ok(())
            }
            By::Thread { queue, .. } => queue.put(part),
        }
    }

    /// The number of the last part that is written and synced.
    pub(super) fn written(&self) -> Result<u64, StopCause> {
        match &self.by {
            By::Caller(written) => Ok(*written),
            By::Thread { queue, .. } => queue.state.lock().written(),
        }
    }

    /// Whether a compaction has been accepted but not synced yet.
    pub(super) fn is_truncating(&self) -> bool {
        match &self.by {
            By::Caller(_) => false,
            By::Thread { queue, .. } => queue.state.lock().truncating.is_some(),
        }
    }

    /// Waits until all parts are written. The caller may then write directly, until the next part
    /// is accepted.
    pub(super) fn wait(&self) -> Result<(), StopCause> {
        match &self.by {
            By::Caller(_) => Ok(()),
            By::Thread { queue, .. } => queue.wait(QueueState::is_idle),
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let By::Thread { queue, thread } = &mut self.by {
            queue.state.lock().closed = true;
            queue.work.notify_one();
            // Join, so that the files are closed on return. The thread catches its own panics.
            let _ = thread.take().map(JoinHandle::join);
        }
    }
}

/// The queue to the writer thread.
#[derive(Default)]
struct WriteQueue {
    state: Mutex<QueueState>,
    /// Signalled when there is a part to write, or the queue is closed.
    work: Condvar,
    /// Signalled when a write has finished or failed.
    done: Condvar,
}

#[derive(Default)]
struct QueueState {
    next: Option<Part>,
    /// Of `next` and of what is being written.
    waiting_bytes: usize,
    is_writing: bool,
    written: u64,
    /// The latest compaction, until it is synced.
    truncating: Option<Position>,
    failure: Option<StopCause>,
    closed: bool,
}

impl QueueState {
    fn is_idle(&self) -> bool {
        self.next.is_none() && !self.is_writing
    }

    fn written(&self) -> Result<u64, StopCause> {
        match &self.failure {
            Some(cause) => Err(cause.clone()),
            None => Ok(self.written),
        }
    }
}

impl WriteQueue {
    fn put(&self, part: Part) -> Result<(), StopCause> {
        self.wait(|state| state.waiting_bytes < WAITING_BYTES_MAX)?;
        let mut state = self.state.lock();
        state.waiting_bytes += part.bytes;
        state.truncating = part.truncated.or(state.truncating);
        state.next = Some(match state.next.take() {
            Some(before) => before.and(part),
            None => part,
        });
        let wakes = !state.is_writing;
        drop(state);
        if wakes {
            self.work.notify_one();
        }
        Ok(())
    }

    fn wait(&self, until: impl Fn(&QueueState) -> bool) -> Result<(), StopCause> {
        let mut state = self.state.lock();
        while state.failure.is_none() && !until(&state) {
            self.done.wait(&mut state);
        }
        state.written().map(drop)
    }

    /// Writes until the queue is closed or a write fails, after which the disk's content is
    /// unknown.
    fn serve(&self, files: &Files, wake: impl Fn()) {
        let monitored = euston_platform::progress::Monitored::new("raft-log");
        while let Some(part) = self.take() {
            let result = catch_unwind(AssertUnwindSafe(|| monitored.run(|| files.append(&part))))
                .unwrap_or_else(|panic| Err(panicked("writing the log", &*panic)));
            let failed = result.is_err();
            let mut state = self.state.lock();
            state.is_writing = false;
            state.waiting_bytes -= part.bytes;
            match result {
                Ok(()) => {
                    state.written = part.number.max(state.written);
                    state.truncating.take_if(|at| Some(*at) == part.truncated);
                }
                Err(cause) => state.failure = Some(cause),
            }
            drop(state);
            self.done.notify_all();
            wake();
            if failed {
                return;
            }
        }
    }

    fn take(&self) -> Option<Part> {
        let mut state = self.state.lock();
        loop {
            if let Some(part) = state.next.take() {
                state.is_writing = true;
                return Some(part);
            }
            if state.closed {
                return None;
            }
            self.work.wait(&mut state);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use raft::Storage as _;
    use raft::eraftpb::ConfState;
    use raft::{GetEntriesContext, StorageError};

    use super::*;
    use crate::node::core::Disk as _;
    use crate::node::log::{Opening, RaftLog};

    fn open(dir: &Path, health: &Arc<DiskHealth>) -> RaftLog {
        // The newest file's number is kept beside it.
        let dir = dir.join("log");
        std::fs::create_dir_all(&dir).unwrap();
        let start = Position { index: 0, term: 0 };
        let conf_state = ConfState::default();
        RaftLog::open(
            &dir,
            Arc::clone(health),
            start,
            conf_state,
            Opening::Continue,
        )
        .unwrap()
    }

    fn entries(indices: std::ops::RangeInclusive<u64>, term: u64) -> Vec<Entry> {
        let entry = |index| Entry {
            index,
            term,
            data: vec![index as u8; 100].into(),
            ..Entry::default()
        };
        indices.map(entry).collect()
    }

    fn read(log: &RaftLog, low: u64, high: u64) -> Vec<Entry> {
        let context = GetEntriesContext::empty(false);
        log.entries(low, high, None, context).unwrap()
    }

    fn hard_state(term: u64, commit: u64) -> HardState {
        HardState {
            term,
            commit,
            ..HardState::default()
        }
    }

    #[test]
    fn what_is_handed_over_is_read_back_at_once_and_there_after_a_restart() {
        // Another test's child process could inherit the log's lock, which raft-engine tries only once.
        if test_support::passed_in_own_process() {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let health = Arc::new(DiskHealth::new(dir.path()));
        let mut log = open(dir.path(), &health);
        log.append(1, entries(1..=3, 1), Some(&hard_state(1, 0)), true)
            .unwrap();
        assert_eq!(log.written(), Ok(1), "a member alone waits for its disk");
        let woken = Arc::new(AtomicUsize::new(0));
        let wakes = Arc::clone(&woken);
        log.write_aside(move || {
            wakes.fetch_add(1, Ordering::SeqCst);
        })
        .unwrap();
        assert_eq!(log.written(), Ok(1));
        for number in 2..100 {
            let last = number * 2 + 1;
            log.append(
                number,
                entries(last - 1..=last, 1),
                Some(&hard_state(1, 3)),
                true,
            )
            .unwrap();
            assert_eq!(log.last_index().unwrap(), last);
            assert_eq!(read(&log, 1, last + 1), entries(1..=last, 1));
        }
        log.wait().unwrap();
        assert_eq!(log.written(), Ok(99));
        // Another leader's entries in the place of some.
        log.append(100, entries(150..=151, 2), Some(&hard_state(2, 3)), true)
            .unwrap();
        let all = [entries(1..=149, 1), entries(150..=151, 2)].concat();
        assert_eq!(read(&log, 1, 152), all);
        assert_eq!(log.term(150), Ok(2));
        assert_eq!(log.term(152), Err(StorageError::Unavailable.into()));
        drop(log);
        let woken = woken.load(Ordering::SeqCst);
        assert!((1..=99).contains(&woken), "{woken}");
        let log = open(dir.path(), &health);
        assert_eq!(read(&log, 1, 152), all);
        assert_eq!(log.initial_state().unwrap().hard_state, hard_state(2, 3));
    }

    #[test]
    fn after_a_failed_sync_nothing_is_written_any_more() {
        let dir = tempfile::tempdir().unwrap();
        let health = Arc::new(DiskHealth::new(dir.path()));
        let mut log = open(dir.path(), &health);
        log.write_aside(|| {}).unwrap();
        log.append(1, entries(1..=1, 1), None, true).unwrap();
        log.wait().unwrap();
        health.fail_syncs.store(true, Ordering::SeqCst);
        log.append(2, entries(2..=2, 1), None, true).unwrap();
        let failure = log.wait().unwrap_err();
        assert!(
            matches!(&failure, StopCause::Disk { what, .. } if what.contains("syncing the log"))
        );
        assert_eq!(log.written(), Err(failure.clone()));
        assert_eq!(log.append(3, entries(3..=3, 1), None, true), Err(failure));
    }
}
