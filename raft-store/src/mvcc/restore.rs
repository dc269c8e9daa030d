//! Decomposes the state for a snapshot, and rebuilds it.
//!
//! A snapshot holds the keys as of the compaction point (the base), then every event since. Nothing
//! is stored twice, and loading replays the same steps that built the original state.

use std::sync::Arc;

use super::record::{Edit, show_key};
use super::{FIRST_REVISION, REVISION_MAX, Record, State};
use crate::kv::{KeyRange, KeyValue, Revision};
use crate::member::{Alarm, Member};

impl State {
    /// Visits the keys as they were at the compaction point, in order.
    pub(crate) fn visit_base(&self, visit: impl FnMut(&Arc<Record>)) {
        if self.compacted > 0 {
            self.visit_at(&KeyRange::all(), self.compacted, visit);
        }
    }

    /// The edits since the compaction point, one item for each revision.
    pub(crate) fn log(&self) -> impl Iterator<Item = &[Edit]> {
        self.log.iter().map(|edits| &edits[..])
    }
}

/// A state being put together.
pub(crate) struct Restore {
    state: State,
}

/// What a snapshot says of an edit; the rest follows from the state before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Put(KeyValue),
    Delete(bytes::Bytes),
}

impl From<&Edit> for Change {
    fn from(edit: &Edit) -> Self {
        if edit.is_deletion() {
            Self::Delete(show_key(&edit.after.key))
        } else {
            Self::Put(edit.after.show())
        }
    }
}

impl Restore {
    /// Begins with an empty store compacted at `compacted` (0: never).
    pub(crate) fn new(compacted: Revision) -> Result<Self, String> {
        if compacted > REVISION_MAX {
            return Err(format!(
                "it has the invalid compaction revision {compacted}"
            ));
        }
        let mut state = State::new();
        state.compacted = compacted;
        state.revision = compacted.max(FIRST_REVISION);
        Ok(Self { state })
    }

    /// Adds a member.
    pub(crate) fn member(&mut self, member: Member) {
        self.state.set_member(member);
    }

    /// Adds the id of a member that was removed.
    pub(crate) fn removed(&mut self, id: u64) {
        self.state.remove_member(id);
    }

    /// Adds an alarm that is on.
    pub(crate) fn alarm(&mut self, member: u64, alarm: Alarm) {
        self.state.set_alarm(member, alarm, true);
    }

    /// Adds a lease.
    pub(crate) fn lease(&mut self, id: i64, ttl_seconds: i64) -> Result<(), String> {
        self.state
            .lease_grant(id, ttl_seconds)
            .map_err(|error| format!("invalid lease: {error}"))?;
        Ok(())
    }

    /// Adds a key of the base.
    pub(crate) fn base(&mut self, kv: KeyValue) -> Result<(), String> {
        check_numbers(&kv)?;
        if kv.mod_revision > self.state.revision {
            return Err(format!(
                "a key of the base at revision {} was written at revision {}",
                self.state.revision, kv.mod_revision
            ));
        }
        if self.state.live.contains_key(&kv.key[..]) {
            return Err("the base contains a duplicate key".to_owned());
        }
        self.state.add(Arc::new(Record::of(kv, None)), 0);
        Ok(())
    }

    /// Adds the changes of the next revision.
    pub(crate) fn revision(&mut self, changes: Vec<Change>) -> Result<(), String> {
        let revision = self.state.revision + 1;
        if changes.is_empty() {
            return Err(format!("revision {revision} has no changes"));
        }
        let mut edits = Vec::with_capacity(changes.len());
        for change in changes {
            match change {
                Change::Put(kv) if kv.mod_revision == revision => {
                    check_numbers(&kv)?;
                    let before = self.state.live.get(&kv.key[..]).cloned();
                    let known = before.as_ref().map(|before| &before.key);
                    let after = Record::of(kv, known);
                    self.state.replace(after, before, &mut edits);
                }
                Change::Put(kv) => {
                    return Err(format!(
                        "revision {revision} holds a write of revision {}",
                        kv.mod_revision
                    ));
                }
                Change::Delete(key) => {
                    let Some(before) = self.state.live.get(&key[..]).cloned() else {
                        return Err(format!(
                            "revision {revision} deletes a key that does not exist"
                        ));
                    };
                    self.state.remove(before, &mut edits);
                }
            }
        }
        self.state.record(edits.into());
        Ok(())
    }

    /// The state, complete.
    pub(crate) fn finish(self) -> Result<State, String> {
        // Checked only now, because earlier records may refer to leases that have since ended.
        match self.state.missing_lease() {
            Some(id) => Err(format!(
                "a key is attached to the lease {id:016x}, which does not exist"
            )),
            None => Ok(self.state),
        }
    }
}

/// Rejects a key with impossible revisions or version, which later writes would build on.
fn check_numbers(kv: &KeyValue) -> Result<(), String> {
    let possible = !kv.key.is_empty()
        && kv.create_revision > FIRST_REVISION
        && kv.create_revision <= kv.mod_revision
        && kv.version > 0
        && kv.version - 1 <= kv.mod_revision - kv.create_revision;
    if possible {
        return Ok(());
    }
    Err(format!(
        "the key {} has the inconsistent create revision {} and version {} at revision {}",
        kv.key.escape_ascii(),
        kv.create_revision,
        kv.version,
        kv.mod_revision
    ))
}
