//! The Raft log and hard state on disk, as Raft reads them.
//!
//! raft-engine keeps them. What is appended is in memory first, from where it is read again at once, to be sent to other
//! members and to be applied; [`writer`] brings it to the disk meanwhile.

#[cfg(test)]
pub(super) mod power_cut;
mod serial;
mod writer;

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use raft_engine::{Command, Engine, LogBatch, MessageExt, ReadableSize, RecoveryMode};
use writer::{Files, Part, Writer};

use super::audit::audit;
use super::core::{Disk, snapshot_of};
use super::dir::sync_dir;
use super::floor::Floor;
use super::fs::{DiskHealth, LogFileSystem};
use super::snapshot::Meta;
use crate::command as commands;
use crate::error::{OpenError, StopCause};
use crate::member::DiskSpace;

/// raft-engine keeps many logs; this group's has this number.
const GROUP: u64 = 1;
const HARD_STATE_KEY: &[u8] = b"hard-state";
/// The last entry that was cut off the front, as an entry without data: Raft asks for its term.
const TRUNCATED_KEY: &[u8] = b"truncated";

/// Log files grow to about this size. Small enough that the last one is audited in some 10 ms.
const FILE_BYTES: ReadableSize = ReadableSize::mb(32);
/// Entries kept in memory once they are applied, for members that are some hundred milliseconds behind. Others are sent what
/// is read from the disk, or rather from the kernel's memory.
const CACHE_BYTES: usize = 4 << 20;
/// Entries read in one go during recovery.
const REPLAY_BYTES: usize = 8 << 20;

pub(super) type LogEngine = Engine<LogFileSystem>;

struct Entries;

impl MessageExt for Entries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// Index and term of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) index: u64,
    pub(super) term: u64,
}

/// See the module.
pub(super) struct RaftLog {
    writer: Writer,
    /// The last entries, without a gap up to `last`. Those that are not on the disk yet are among them: only what was applied
    /// leaves memory, and only what is written is applied.
    cache: VecDeque<Entry>,
    cache_bytes: usize,
    truncated: Position,
    last: Position,
    snapshot: Position,
    /// Bytes of entries appended since they were last taken.
    added_bytes: u64,
    applied: Position,
    hard_state: HardState,
    /// As of `applied`.
    conf_state: ConfState,
}

/// How a log relates to the snapshot it is opened behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Opening {
    /// It holds what followed the snapshot.
    Continue,
    /// The snapshot came from another member and takes the place of whatever is in the log.
    Reset,
}

impl RaftLog {
    /// Opens the log that continues a snapshot.
    pub(super) fn open(
        dir: &Path,
        health: Arc<DiskHealth>,
        snapshot: Position,
        conf_state: ConfState,
        opening: Opening,
    ) -> Result<Self, OpenError> {
        let floor = Floor::check(dir)?;
        audit(dir)?;
        let file_bytes = FILE_BYTES;
        #[cfg(test)]
        let file_bytes = health
            .power_cut
            .get()
            .map_or(file_bytes, |_| power_cut::FILE_BYTES);
        let config = raft_engine::Config {
            dir: dir.to_string_lossy().into_owned(),
            recovery_mode: RecoveryMode::TolerateTailCorruption,
            recovery_threads: 1,
            // The audit relies on these two: no compression, and no file that holds what an earlier one held.
            batch_compression_threshold: ReadableSize(0),
            enable_log_recycle: false,
            target_file_size: file_bytes,
            purge_threshold: file_bytes,
            ..Default::default()
        };
        let corrupt = |what: String| OpenError::Corrupt {
            file: dir.to_owned(),
            what,
        };
        let file_system = Arc::new(LogFileSystem {
            health: health.clone(),
            floor,
        });
        let engine =
            LogEngine::open_with_file_system(config, file_system.clone()).map_err(|error| {
                match error {
                    raft_engine::Error::Io(source) => OpenError::Io {
                        what: "opening the log in",
                        path: dir.to_owned(),
                        source,
                    },
                    error => corrupt(error.to_string()),
                }
            })?;
        let synced = file_system.sync_newest(dir);
        synced.map_err(OpenError::io("syncing the log in", dir))?;
        // raft-engine does not make the first file's name durable.
        sync_dir(dir).map_err(OpenError::io("syncing", dir))?;

        let read = |error: raft_engine::Error| corrupt(error.to_string());
        let mut hard_state: HardState = engine
            .get_message(GROUP, HARD_STATE_KEY)
            .map_err(read)?
            .unwrap_or_default();
        let truncated = engine
            .get_message::<Entry>(GROUP, TRUNCATED_KEY)
            .map_err(read)?
            .map_or(snapshot, |entry| Position {
                index: entry.index,
                term: entry.term,
            });
        let last_index = engine.last_index(GROUP).unwrap_or(truncated.index);
        let first_index = engine.first_index(GROUP).unwrap_or(last_index + 1);
        if opening == Opening::Continue {
            if truncated.index > snapshot.index || first_index > truncated.index + 1 {
                return Err(corrupt(format!(
                    "entries {} to {} are missing between the snapshot and the log",
                    snapshot.index + 1,
                    first_index.max(truncated.index + 1) - 1
                )));
            }
            if last_index < snapshot.index.max(hard_state.commit) {
                return Err(corrupt(format!(
                    "the log ends at entry {last_index}, but entry {} was once committed",
                    snapshot.index.max(hard_state.commit)
                )));
            }
            hard_state.commit = hard_state.commit.max(snapshot.index);
            hard_state.term = hard_state.term.max(snapshot.term);
        }
        let files = Files {
            serial: serial::Serial::check(
                dir,
                &engine.get(GROUP, serial::KEY).unwrap_or_default(),
            )?,
            engine: Arc::new(engine),
            health,
            dir: dir.into(),
        };
        let mut log = Self {
            writer: Writer::new(files),
            cache: VecDeque::new(),
            cache_bytes: 0,
            truncated,
            last: truncated,
            snapshot,
            added_bytes: 0,
            applied: snapshot,
            hard_state,
            conf_state,
        };
        if opening == Opening::Reset {
            log.reset(snapshot).map_err(OpenError::Stopped)?;
            return Ok(log);
        }
        let known = [truncated, snapshot]
            .into_iter()
            .find(|known| known.index == last_index);
        log.last = match known {
            Some(known) => known,
            None => Position {
                index: last_index,
                term: log.term_on_disk(last_index).map_err(|error| {
                    corrupt(format!("entry {last_index} cannot be read: {error}"))
                })?,
            },
        };
        Ok(log)
    }

    /// Moves further writes to their own thread, which calls `wake` after each.
    pub(super) fn write_aside(&mut self, wake: impl Fn() + Send + 'static) -> io::Result<()> {
        self.writer.start_thread(wake)
    }

    pub(super) fn is_written_aside(&self) -> bool {
        self.writer.has_thread()
    }

    /// Whether there are other members, as of what is applied.
    pub(super) fn is_in_company(&self) -> bool {
        self.conf_state.voters.len() + self.conf_state.learners.len() > 1
    }

    /// Resets the log to continue after a snapshot.
    fn reset(&mut self, snapshot: Position) -> Result<(), StopCause> {
        self.hard_state.commit = snapshot.index;
        self.hard_state.term = self.hard_state.term.max(snapshot.term);
        let truncated = Entry {
            index: snapshot.index,
            term: snapshot.term,
            ..Entry::default()
        };
        let mut batch = LogBatch::with_capacity(3);
        batch.add_command(GROUP, Command::Clean);
        batch
            .put_message(GROUP, HARD_STATE_KEY.to_vec(), &self.hard_state)
            .and_then(|()| batch.put_message(GROUP, TRUNCATED_KEY.to_vec(), &truncated))
            .map_err(|error| self.writer.files.failed("encoding for the log in", error))?;
        self.writer.files.write(&mut batch)?;
        self.cache.clear();
        self.cache_bytes = 0;
        self.truncated = snapshot;
        self.last = snapshot;
        self.snapshot = snapshot;
        Ok(())
    }

    /// Reads every entry behind the snapshot, in order, and checks that they follow one another. Returns their bytes.
    pub(super) fn check(&mut self) -> Result<u64, OpenError> {
        let mut before = self.snapshot;
        let mut bytes = 0;
        while before.index < self.last.index {
            let mut entries = Vec::new();
            let read = self.writer.files.engine.fetch_entries_to::<Entries>(
                GROUP,
                before.index + 1,
                self.last.index + 1,
                Some(REPLAY_BYTES),
                &mut entries,
            );
            let corrupt = |what: String| OpenError::Corrupt {
                file: self.writer.files.dir.to_path_buf(),
                what,
            };
            if let Err(error) = read {
                let index = before.index + 1;
                return Err(corrupt(format!(
                    "entries from {index} on cannot be read: {error}"
                )));
            }
            for entry in entries {
                if entry.index != before.index + 1 || entry.term < before.term {
                    return Err(corrupt(format!(
                        "entry {} of term {} is followed by entry {} of term {}",
                        before.index, before.term, entry.index, entry.term
                    )));
                }
                before = Position {
                    index: entry.index,
                    term: entry.term,
                };
                // Changes of the group and what Raft adds by itself are not commands.
                if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
                    commands::Command::decode(&entry.data).map_err(|error| match error {
                        commands::DecodeError::Format(found)
                            if found > commands::FORMAT_READ_MAX =>
                        {
                            OpenError::UnknownFormat {
                                file: self.writer.files.dir.to_path_buf(),
                                found: found.into(),
                                supported: commands::FORMAT_READ_MAX.into(),
                            }
                        }
                        error => corrupt(format!("entry {}: {error}", entry.index)),
                    })?;
                }
                bytes += entry_bytes(&entry) as u64;
            }
        }
        Ok(bytes)
    }

    /// Evicts applied entries from the cache while it is too large.
    fn forget(&mut self, applied: u64) {
        while self.cache_bytes > CACHE_BYTES
            && self
                .cache
                .front()
                .is_some_and(|entry| entry.index <= applied)
        {
            self.cache_bytes -= self.cache.pop_front().as_ref().map_or(0, entry_bytes);
        }
    }

    /// Cuts off what a snapshot covers, except for the last `kept` entries. The record of that is written like an
    /// append; files may be purged once [`RaftLog::is_compaction_synced`].
    pub(super) fn compact(&mut self, snapshot: Position, kept: u64) -> Result<(), StopCause> {
        let index = snapshot.index.saturating_sub(kept);
        if index > self.truncated.index {
            let term = self
                .term(index)
                .map_err(|error| self.writer.files.failed("reading the log in", error))?;
            self.writer.append(Part {
                number: 0,
                entries: Vec::new(),
                hard_state: self.hard_state.clone(),
                truncated: Some(Position { index, term }),
                bytes: 0,
            })?;
            self.truncated = Position { index, term };
            while self.cache.front().is_some_and(|entry| entry.index <= index) {
                self.cache_bytes -= self.cache.pop_front().as_ref().map_or(0, entry_bytes);
            }
        }
        self.snapshot = snapshot;
        Ok(())
    }

    /// Copies the entries that are not compacted into new files, and removes all other files. Blocks on the disk:
    /// raft-engine may lose an append that runs at the same time.
    pub(super) fn rewrite_files(&mut self) -> Result<(), StopCause> {
        self.writer.wait()?;
        let files = &self.writer.files;
        let purge = files.engine.purge_manager();
        purge.must_rewrite_rewrite_queue();
        purge.must_rewrite_append_queue(None, None);
        if let Some(error) = files.health.failure() {
            return Err(files.failed("syncing the log in", error));
        }
        sync_dir(&files.dir).map_err(|error| files.failed("syncing", error))
    }

    /// Whether the last compaction survives a power cut. Without its record, purged files look like lost entries.
    pub(super) fn is_compaction_synced(&self) -> bool {
        !self.writer.is_truncating()
    }

    /// The engine, for work beside the log: removing files that nothing is left in.
    pub(super) fn engine(&self) -> Arc<LogEngine> {
        self.writer.files.engine.clone()
    }

    /// Bytes of entries written since the last call.
    pub(super) fn take_added_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.added_bytes)
    }

    pub(super) fn conf_state(&self) -> &ConfState {
        &self.conf_state
    }

    pub(super) fn snapshot_index(&self) -> u64 {
        self.snapshot.index
    }

    pub(super) fn committed(&self) -> u64 {
        self.hard_state.commit
    }

    fn term_on_disk(&self, index: u64) -> raft::Result<u64> {
        let engine = &self.writer.files.engine;
        match engine.get_entry::<Entries>(GROUP, index) {
            Ok(Some(entry)) => Ok(entry.term),
            Ok(None) => Err(StorageError::Unavailable.into()),
            Err(error) => Err(unreadable(error)),
        }
    }

    fn remember(&mut self, entry: Entry) {
        self.cache_bytes += entry_bytes(&entry);
        self.cache.push_back(entry);
    }

    fn cached(&self, index: u64) -> Option<usize> {
        let first = self.cache.front()?.index;
        usize::try_from(index.checked_sub(first)?)
            .ok()
            .filter(|at| *at < self.cache.len())
    }
}

/// Memory that an entry takes, about.
pub(super) fn entry_bytes(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.data.len() + entry.context.len()
}

impl Disk for RaftLog {
    fn append(
        &mut self,
        number: u64,
        entries: Vec<Entry>,
        hard_state: Option<&HardState>,
        sync: bool,
    ) -> Result<(), StopCause> {
        if let Some(hard_state) = hard_state {
            self.hard_state = hard_state.clone();
        }
        if let Some(first) = entries.first() {
            while self
                .cache
                .back()
                .is_some_and(|entry| entry.index >= first.index)
            {
                self.cache_bytes -= self.cache.pop_back().as_ref().map_or(0, entry_bytes);
            }
        }
        for entry in &entries {
            self.added_bytes += entry_bytes(entry) as u64;
            self.remember(entry.clone());
            self.last = Position {
                index: entry.index,
                term: entry.term,
            };
        }
        if !sync && entries.is_empty() {
            // Only the commit index changed. It is written with the next append; if it is lost, the
            // leader supplies it.
            return Ok(());
        }
        self.writer.append(Part {
            number,
            bytes: entries.iter().map(entry_bytes).sum(),
            entries,
            hard_state: self.hard_state.clone(),
            truncated: None,
        })
    }

    fn written(&self) -> Result<u64, StopCause> {
        self.writer.written()
    }

    fn wait(&mut self) -> Result<(), StopCause> {
        self.writer.wait()
    }

    fn space(&self) -> DiskSpace {
        self.writer.files.health.reserve.space()
    }

    fn set_applied(&mut self, applied: Position, conf_state: Option<ConfState>) {
        self.applied = applied;
        if let Some(conf_state) = conf_state {
            self.conf_state = conf_state;
        }
        self.forget(applied.index);
    }

    fn install(&mut self, snapshot: &Meta) -> Result<(), StopCause> {
        self.reset(snapshot.position)
    }
}

impl Storage for RaftLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(
            self.hard_state.clone(),
            self.conf_state.clone(),
        ))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.truncated.index {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last.index + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let max_size = max_size.into().unwrap_or(u64::MAX);
        let in_memory = self
            .cache
            .front()
            .map_or(self.last.index + 1, |entry| entry.index);
        let mut entries = Vec::new();
        if low < in_memory {
            self.writer
                .files
                .engine
                .fetch_entries_to::<Entries>(
                    GROUP,
                    low,
                    high.min(in_memory),
                    Some(usize::try_from(max_size).unwrap_or(usize::MAX)),
                    &mut entries,
                )
                .map_err(unreadable)?;
        }
        let next = low + entries.len() as u64;
        if let Some(at) = self.cached(next) {
            let mut size: u64 = entries.iter().map(|entry| entry_bytes(entry) as u64).sum();
            let wanted = (high - next) as usize;
            let more = self.cache.range(at..).take(wanted).take_while(|entry| {
                let first = size == 0;
                size += entry_bytes(entry) as u64;
                first || size <= max_size
            });
            entries.extend(more.cloned());
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        for known in [self.truncated, self.snapshot, self.last] {
            if known.index == index {
                return Ok(known.term);
            }
        }
        if index < self.truncated.index {
            return Err(StorageError::Compacted.into());
        }
        if index > self.last.index {
            return Err(StorageError::Unavailable.into());
        }
        match self.cached(index) {
            Some(at) => Ok(self.cache[at].term),
            None => self.term_on_disk(index),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.truncated.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last.index)
    }

    fn snapshot(&self, _: u64, _: u64) -> raft::Result<Snapshot> {
        // On behalf of a member that lags behind the log. The content is added when the message is sent.
        if self.applied.index == 0 {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(snapshot_of(self.applied, &self.conf_state))
    }
}

fn unreadable(error: raft_engine::Error) -> raft::Error {
    StorageError::Other(Box::new(error)).into()
}
