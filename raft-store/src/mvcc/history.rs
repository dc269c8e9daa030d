//! The change history that watches read, and its compaction.

use std::sync::Arc;

use super::{Edits, PastKey, REVISION_MAX, Record, State};
use crate::error::Error;
use crate::kv::Revision;

/// An edit's memory overhead: the superseded record, its share of the log, an entry of `past`, and
/// allocator rounding.
const EDIT_OVERHEAD_BYTES: usize = 192;

/// A live key's memory overhead: its record, its share of the map, and allocator rounding.
const LIVE_OVERHEAD_BYTES: usize = 192;

/// The memory of a live key whose key and value have this many bytes.
pub(super) fn live_bytes(key_and_value: usize) -> usize {
    LIVE_OVERHEAD_BYTES + key_and_value
}

/// The memory that compacting an edit frees. `ended` is the size of the superseded version, or 0 if
/// the edit created the key.
pub(super) fn edit_bytes(ended: usize) -> usize {
    EDIT_OVERHEAD_BYTES + ended
}

/// What compacting a revision away would free.
fn edits_bytes(edits: &Edits) -> usize {
    let ended = |before: &Arc<Record>| before.bytes();
    edits
        .iter()
        .map(|edit| edit_bytes(edit.before.as_ref().map_or(0, ended)))
        .sum()
}

impl State {
    /// The edits of up to `max` revisions from `from` on.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `from` is not in history any more. Stricter than etcd, which allows a watch from the
    /// compaction point itself and then leaves out deletions made there.
    pub(crate) fn edits_from(&self, from: Revision, max: usize) -> Result<Vec<Edits>, Error> {
        let start = self.log_start();
        if from < start && self.compacted > 0 {
            return Err(Error::Compacted {
                requested: from,
                compacted: self.compacted,
            });
        }
        // Cannot truncate: a log longer than the address space does not fit in memory.
        let skip = (from.max(start) - start).min(self.log.len() as u64) as usize;
        let end = skip + max.min(self.log.len() - skip);
        Ok(self
            .log
            .focus()
            .narrow(skip..end)
            .into_iter()
            .cloned()
            .collect())
    }

    /// Forgets what ended at or before revision `at`. Keys as they were at `at`, and everything since, stay readable.
    ///
    /// # Errors
    /// [`Error::Compacted`] if this point was reached before, [`Error::FutureRevision`] if it is to come.
    pub(crate) fn compact(&mut self, at: Revision) -> Result<(), Error> {
        if at <= self.compacted {
            return Err(Error::Compacted {
                requested: at,
                compacted: self.compacted,
            });
        }
        if at > self.revision {
            return Err(Error::FutureRevision {
                requested: at,
                current: self.revision,
            });
        }
        let dropped = (at + 1).saturating_sub(self.log_start()) as usize;
        let kept = self.log.split_off(dropped);
        let dropped = std::mem::replace(&mut self.log, kept);
        self.compacted = at;
        if !dropped.is_empty() {
            let bytes: usize = dropped.iter().map(edits_bytes).sum();
            self.history_bytes -= bytes;
            self.unswept_bytes += bytes;
            self.swept_later.push_back(dropped);
        }
        Ok(())
    }

    /// Advances the revision by `by`, and compacts everything before it. A client that knows a
    /// later state than this one must then list again, and finds none of the skipped revisions.
    ///
    /// # Errors
    /// The largest allowed value, if `by` is too large.
    pub(crate) fn skip_revisions(&mut self, by: u64) -> Result<(), u64> {
        let room = REVISION_MAX.saturating_sub(self.revision);
        if by > room {
            return Err(room);
        }
        if self.compacted < self.revision {
            // Cannot fail: the revision is after the compaction point, and not in the future.
            drop(self.compact(self.revision));
        }
        while self.sweep(usize::MAX) {}
        self.revision += by;
        self.compacted = self.revision;
        Ok(())
    }

    /// The point to compact to once history outgrows its bounds: the middle of it, so that the work is done rarely.
    pub(crate) fn overdue_compaction(
        &self,
        bytes_max: usize,
        revisions_max: u64,
    ) -> Option<Revision> {
        let len = self.log.len() as u64;
        (len > 1 && (self.history_bytes > bytes_max || len > revisions_max))
            .then(|| self.revision - len / 2)
    }

    /// Clears the versions of up to `revisions` compacted revisions out of memory. Returns whether more are left.
    ///
    /// Changes nothing that can be seen, so members need not do it in step.
    pub(crate) fn sweep(&mut self, revisions: usize) -> bool {
        for _ in 0..revisions {
            let Some(stretch) = self.swept_later.front_mut() else {
                return false;
            };
            match stretch.pop_front() {
                Some(edits) => {
                    self.unswept_bytes -= edits_bytes(&edits);
                    for edit in edits.iter().filter(|edit| edit.before.is_some()) {
                        self.past.remove(&PastKey {
                            key: Arc::clone(&edit.after.key),
                            until: edit.after.mod_revision,
                        });
                    }
                }
                None => {
                    self.swept_later.pop_front();
                }
            }
        }
        !self.swept_later.is_empty()
    }

    /// Ends a revision: its edits become history.
    pub(super) fn record(&mut self, edits: Edits) {
        self.history_bytes += edits_bytes(&edits);
        self.log.push_back(edits);
        self.revision += 1;
    }

    /// What keys, values and history take in memory, estimated, with what is compacted but not swept yet. The latter
    /// differs between members for a while.
    pub(crate) fn db_bytes(&self) -> usize {
        self.db_bytes_in_use() + self.unswept_bytes
    }

    /// The memory of readable keys, values and history. The same on all members.
    pub(crate) fn db_bytes_in_use(&self) -> usize {
        self.live_bytes + self.history_bytes
    }
}
