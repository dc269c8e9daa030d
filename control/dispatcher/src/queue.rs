//! A durable queue. Entries are taken in order, and completed in any order.
//!
//! Only taken entries and a small buffer are in memory. An entry is *reserved* when it is accepted, *staged* while a commit
//! writes it, and can be taken after that commit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use euston_data_log::FileOp;

use crate::records::{self, Ceiling, Entry, NoEntry, Part, QueueRecord, SEGMENT_BYTES, Taken};

/// Files that one commit removes from a queue. Removal blocks the thread that applies the log.
const REMOVALS_MAX: usize = 32;
/// Segments that only taken entries keep, and that do not count towards the limits. Ordinary delivery needs that many.
const FREE_SEGMENTS: usize = 2;
/// What a queue without taken entries or files to remove adds to a commit, at most.
const QUEUE_BYTES: usize = 256;

#[derive(Default)]
pub(crate) struct Queue {
    id: u64,
    next: u64,
    end: u64,
    unread: u64,
    unread_since: u64,
    taken: BTreeMap<u64, Taken>,
    taken_bytes: u64,
    /// The taken entries that wait for their next attempt, by due time and offset.
    waiting: BTreeSet<(u64, u64)>,
    waiting_bytes: u64,
    swept: u64,
    retained: BTreeSet<u64>,
    ceiling: Option<Ceiling>,
    /// The entries from `next` on.
    buffer: VecDeque<Entry>,
    buffer_bytes: u64,
    /// The length of the first entry, if the last read was too short for it.
    needed: u64,
    is_reading: bool,
    staged: Vec<Entry>,
    /// The staged entries have been discarded.
    skips_staged: bool,
    reserved_bytes: u64,
}

impl Queue {
    pub(crate) fn new(id: u64) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }

    /// All taken entries wait.
    pub(crate) fn load(record: QueueRecord) -> Self {
        let bytes = record.taken.iter().map(|taken| taken.length).sum();
        let taken = record.taken.iter();
        Self {
            id: record.id,
            next: record.next,
            end: record.end,
            unread: record.unread,
            unread_since: record.unread_since,
            waiting: taken.clone().map(|one| (one.due, one.offset)).collect(),
            taken: taken.map(|one| (one.offset, *one)).collect(),
            taken_bytes: bytes,
            waiting_bytes: bytes,
            swept: record.swept,
            ceiling: record.ceiling,
            retained: record.retained.into_iter().collect(),
            ..Self::default()
        }
    }

    /// The durable entries that are not complete.
    pub(crate) fn count(&self) -> u64 {
        self.unread + self.taken.len() as u64
    }

    pub(crate) fn taken_count(&self) -> usize {
        self.taken.len()
    }

    /// Whether it has no entry, not even a reserved one.
    pub(crate) fn is_empty(&self) -> bool {
        self.count() == 0 && self.reserved_bytes == 0
    }

    pub(crate) fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    /// The waiting entries that are not due yet.
    pub(crate) fn delayed_count(&self, now: u64) -> u64 {
        self.waiting.range((now + 1, 0)..).count() as u64
    }

    /// The number and the bytes of the taken entries that do not wait.
    pub(crate) fn active(&self) -> (usize, u64) {
        let count = self.taken.len() - self.waiting.len();
        (count, self.taken_bytes - self.waiting_bytes)
    }

    /// What counts towards the limits. A few small entries could otherwise keep many files.
    pub(crate) fn bytes(&self) -> u64 {
        let kept = self.retained.len().saturating_sub(FREE_SEGMENTS) as u64 * SEGMENT_BYTES;
        self.end - self.next + self.reserved_bytes + self.taken_bytes.max(kept)
    }

    /// When the oldest entry was stored, or a little earlier.
    pub(crate) fn oldest(&self) -> Option<u64> {
        let taken = self.taken.values().next().map(|taken| taken.stored_at);
        taken.or(self.oldest_unread())
    }

    pub(crate) fn oldest_unread(&self) -> Option<u64> {
        (self.unread > 0).then_some(self.unread_since)
    }

    pub(crate) fn reserve(&mut self, entry: &Entry) {
        self.reserved_bytes += entry.length();
    }

    pub(crate) fn unreserve(&mut self, entry: &Entry) {
        self.reserved_bytes -= entry.length();
    }

    /// Adds a reserved entry to the next [`Queue::save`].
    pub(crate) fn stage(&mut self, entry: Entry) {
        self.staged.push(entry);
    }

    /// An upper bound for what [`Queue::save`] writes beside the staged entries.
    pub(crate) fn record_bytes_max(&self) -> usize {
        let files = (self.end.div_ceil(SEGMENT_BYTES) - self.swept) as usize + self.retained.len();
        QUEUE_BYTES + 48 * (self.taken.len() + files.min(REMOVALS_MAX)) + 10 * self.retained.len()
    }

    /// The record for a commit, whose changes of files are added to `files`.
    pub(crate) fn save(&mut self, files: &mut Vec<FileOp>) -> QueueRecord {
        self.sweep(files);
        let staged: Vec<&[u8]> = self.staged.iter().map(|one| &one.bytes[..]).collect();
        let mut bytes = Bytes::from(staged.concat());
        let length = bytes.len() as u64;
        for (file, offset, length) in records::parts(self.id, self.end, length) {
            files.push(FileOp::Write(file, offset, bytes.split_to(length)));
        }
        if let Some(first) = self.staged.first().filter(|_| self.unread == 0) {
            self.unread_since = first.stored_at;
        }
        QueueRecord {
            id: self.id,
            next: self.next,
            end: self.end + length,
            unread: self.unread + self.staged.len() as u64,
            unread_since: self.unread_since,
            taken: self.taken.values().copied().collect(),
            swept: self.swept,
            retained: self.retained.iter().copied().collect(),
            ceiling: self.ceiling,
        }
    }

    /// Makes the staged entries available. They stay in memory if they continue the buffer, up to `buffer_bytes`.
    pub(crate) fn commit(&mut self, buffer_bytes: u64) {
        for entry in std::mem::take(&mut self.staged) {
            let continues = self.next + self.buffer_bytes == self.end;
            self.unreserve(&entry);
            (self.end, self.unread) = (self.end + entry.length(), self.unread + 1);
            if continues && self.buffer_bytes < buffer_bytes {
                self.push_to_buffer(entry);
            }
        }
        if self.skips_staged {
            self.discard();
        }
    }

    fn push_to_buffer(&mut self, mut entry: Entry) {
        if let Some(ceiling) = self
            .ceiling
            .filter(|one| self.next + self.buffer_bytes < one.end)
        {
            entry.stored_at = entry.stored_at.min(ceiling.time);
        }
        if self.buffer.is_empty() {
            self.unread_since = entry.stored_at;
        }
        self.buffer_bytes += entry.length();
        self.buffer.push_back(entry);
    }

    fn is_needed(&self, segment: u64) -> bool {
        let last = self
            .taken
            .range(..(segment + 1) * SEGMENT_BYTES)
            .next_back();
        last.is_some_and(|(offset, taken)| offset + taken.length > segment * SEGMENT_BYTES)
    }

    fn sweep(&mut self, files: &mut Vec<FileOp>) {
        let until = (self.next / SEGMENT_BYTES).min(self.swept + REMOVALS_MAX as u64);
        self.retained.extend(self.swept..until);
        self.swept = until;
        let unused = self.retained.iter().filter(|one| !self.is_needed(**one));
        for segment in unused.take(REMOVALS_MAX).copied().collect::<Vec<_>>() {
            self.retained.remove(&segment);
            files.push(FileOp::Remove(records::file(self.id, segment)));
        }
    }

    /// Whether another [`Queue::save`] would remove files.
    pub(crate) fn has_garbage(&self) -> bool {
        self.swept < self.next / SEGMENT_BYTES
            || self.retained.iter().any(|one| !self.is_needed(*one))
    }

    /// Whether it is empty, but keeps a file for further entries.
    pub(crate) fn can_trim(&self) -> bool {
        self.is_empty() && !self.end.is_multiple_of(SEGMENT_BYTES)
    }

    /// Drops all entries, so that the next saves remove all files. Nothing may be staged.
    pub(crate) fn clear(&mut self) {
        let end = self.end.next_multiple_of(SEGMENT_BYTES);
        *self = Self {
            id: self.id,
            next: end,
            end,
            swept: self.swept,
            retained: std::mem::take(&mut self.retained),
            ..Self::default()
        };
    }

    /// Drops the durable and the staged entries, and returns their number. Reads in progress must be ignored.
    pub(crate) fn discard(&mut self) -> u64 {
        let old = std::mem::take(self);
        let count = old.count() + old.staged.len() as u64;
        *self = Self {
            id: old.id,
            next: old.end,
            end: old.end,
            swept: old.swept,
            retained: old.retained,
            skips_staged: !old.staged.is_empty(),
            staged: old.staged,
            reserved_bytes: old.reserved_bytes,
            ..Self::default()
        };
        count
    }

    /// Takes the first unread entry if it is in memory, and returns its offset too.
    pub(crate) fn take(&mut self) -> Option<(u64, Entry)> {
        let entry = self.buffer.pop_front()?;
        let taken = Taken {
            offset: self.next,
            length: entry.length(),
            stored_at: entry.stored_at,
            ..Taken::default()
        };
        self.taken.insert(taken.offset, taken);
        self.taken_bytes += taken.length;
        self.buffer_bytes -= taken.length;
        (self.next, self.unread) = (self.next + taken.length, self.unread - 1);
        self.unread_since = self.buffer.front().unwrap_or(&entry).stored_at;
        Some((taken.offset, entry))
    }

    /// Begins to read about `bytes` into the buffer, unless that is unnecessary or in progress.
    pub(crate) fn begin_read(&mut self, bytes: u64) -> Option<Vec<Part>> {
        if self.is_reading || self.unread == 0 || !self.buffer.is_empty() {
            return None;
        }
        self.is_reading = true;
        Some(self.first_parts(bytes.max(self.needed)))
    }

    /// Where up to `bytes` of the unread entries are.
    pub(crate) fn first_parts(&self, bytes: u64) -> Vec<Part> {
        records::parts(self.id, self.next, bytes.min(self.end - self.next))
    }

    /// Ends a read, and returns whether it found entries or the beginning of one.
    pub(crate) fn end_read(&mut self, mut bytes: Bytes) -> bool {
        (self.is_reading, self.needed) = (false, 0);
        let is_empty = bytes.is_empty();
        loop {
            match Entry::split_off(&mut bytes) {
                Ok(entry) => self.push_to_buffer(entry),
                Err(_) if !self.buffer.is_empty() => return true,
                Err(NoEntry::Incomplete(needed)) if !is_empty && needed <= self.end - self.next => {
                    self.needed = needed;
                    return true;
                }
                Err(_) => return false,
            }
        }
    }

    /// The earliest due time of a waiting entry.
    pub(crate) fn next_due(&self) -> Option<u64> {
        self.waiting.first().map(|(due, _)| *due)
    }

    /// The entry that [`Queue::take_due`] would take.
    pub(crate) fn first_due(&self, now: u64) -> Option<Taken> {
        let (_, offset) = self.waiting.first().filter(|(due, _)| *due <= now)?;
        self.taken.get(offset).copied()
    }

    /// Ends the wait of an entry that is due, and returns its offset and where it is.
    pub(crate) fn take_due(&mut self, now: u64) -> Option<(u64, Vec<Part>)> {
        self.next_due().filter(|due| *due <= now)?;
        let (_, offset) = self.waiting.pop_first()?;
        let length = self.taken.get(&offset)?.length;
        self.waiting_bytes -= length;
        Some((offset, records::parts(self.id, offset, length)))
    }

    /// An entry that has been taken.
    pub(crate) fn taken_mut(&mut self, offset: u64) -> Option<&mut Taken> {
        self.taken.get_mut(&offset)
    }

    /// Lets an active entry wait.
    pub(crate) fn wait(&mut self, offset: u64, due: u64) {
        if let Some(taken) = self.taken.get_mut(&offset) {
            taken.due = due;
            self.waiting.insert((due, offset));
            self.waiting_bytes += taken.length;
        }
    }

    /// Removes an active entry.
    pub(crate) fn complete(&mut self, offset: u64) {
        self.taken_bytes -= self.taken.remove(&offset).map_or(0, |taken| taken.length);
    }
}
