//! The state machine: the store's content as a pure function of the applied commands.
//!
//! It has no clock, I/O, randomness or locks, so members that apply the same commands hold the same
//! state. Its parts:
//! - `record`: a stored version of a key, which the other parts refer to;
//! - `live`: every current key, in a persistent ordered map, so that a consistent copy costs a
//!   reference count;
//! - `past`: versions that were superseded or deleted after the compaction point, by key and the
//!   revision that ended them, for historical reads;
//! - `log`: the edits of each revision after the compaction point, for watches. Every revision has
//!   exactly one entry, so the revision is its index;
//! - `leases` and `attached`: the leases and their keys, but not their deadlines
//!   ([`crate::lessor`]);
//! - `group`: the members and their alarms.

mod apply;
mod check;
mod command;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
mod group;
mod hash;
mod history;
mod lease;
#[cfg(test)]
mod properties;
mod read;
mod record;
#[cfg(any(test, feature = "fuzzing"))]
mod reference;
mod restore;
#[cfg(test)]
mod tests;
#[cfg(any(test, feature = "fuzzing"))]
mod trial;

use std::collections::VecDeque;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};

use crate::kv::Revision;

pub(crate) use check::check_txn;
pub(crate) use command::Outcome;
pub use hash::StateHash;
use record::Key;
pub(crate) use record::{Edit, Edits, Record};
pub(crate) use restore::{Change, Restore};
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use trial::rebuilt;

/// The revision of a store that nothing was written to, as in etcd.
pub(crate) const FIRST_REVISION: Revision = 1;

/// Above any revision that a store reaches, and far enough below overflow to keep counting.
const REVISION_MAX: Revision = 1 << 62;

/// A version of a key that is no longer the newest, found by key and the revision that ended it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PastKey {
    key: Key,
    until: Revision,
}

/// Everything the store holds. A clone is a consistent copy that costs some reference counts.
#[derive(Clone, Debug)]
pub(crate) struct State {
    revision: Revision,
    compacted: Revision,
    live: OrdMap<Key, Arc<Record>>,
    past: OrdMap<PastKey, Arc<Record>>,
    log: Vector<Edits>,
    /// The seconds of every lease, by id.
    leases: OrdMap<i64, i64>,
    /// The live keys, by their lease.
    attached: OrdSet<(i64, Key)>,
    /// Shared between copies: a copy is made for every read, and the group hardly ever changes.
    group: Arc<group::Group>,
    /// The estimated memory of the live keys; see [`history::live_bytes`].
    live_bytes: usize,
    /// What compaction to the newest revision would free, estimated; see [`history::edit_bytes`].
    history_bytes: usize,
    /// Compacted stretches of the log whose versions still sit in `past`. No read can see them any more; they are
    /// cleared in small steps ([`State::sweep`]) so that a large compaction never holds up a write.
    swept_later: VecDeque<Vector<Edits>>,
    /// What sweeping is yet to free, estimated.
    unswept_bytes: usize,
}

impl State {
    /// An empty store.
    pub(crate) fn new() -> Self {
        Self {
            revision: FIRST_REVISION,
            compacted: 0,
            live: OrdMap::new(),
            past: OrdMap::new(),
            log: Vector::new(),
            leases: OrdMap::new(),
            attached: OrdSet::new(),
            group: Arc::default(),
            live_bytes: 0,
            history_bytes: 0,
            swept_later: VecDeque::new(),
            unswept_bytes: 0,
        }
    }

    /// The newest revision.
    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    /// The oldest revision that can be read; 0 if nothing was ever compacted.
    pub(crate) fn compacted(&self) -> Revision {
        self.compacted
    }

    /// The first revision that `log` can hold.
    pub(crate) fn log_start(&self) -> Revision {
        self.compacted.max(FIRST_REVISION) + 1
    }
}
