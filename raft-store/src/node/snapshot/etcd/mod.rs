//! Snapshots as etcd has them: its database, as etcd 3.4 keeps it and `etcdctl snapshot` reads it.
//!
//! | bucket | an entry's key | its value |
//! | --- | --- | --- |
//! | `key` | [`HistoryPosition`] in history | what a write made of a key. Of those up to the compaction point, the last one of each key that lived on |
//! | `lease` | u64 id | a lease |
//! | `meta` | a name | how far history is compacted, as a place |
//!
//! Numbers in keys are big endian. For what else etcd keeps, this store has a place of its own (members, alarms) or none (users): such buckets
//! are written empty, as etcd expects to find some of them, and not read. Source: `mvcc/kvstore.go`, `mvcc/revision.go` and `lease/lessor.go` of etcd 3.4.

#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzz;
mod page;
mod read;
mod saved;
#[cfg(test)]
mod tests;
mod write;

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, Write};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;

use super::reader::Unreadable;
use crate::kv::{self, Revision};
use crate::mvcc::{Change, FIRST_REVISION, Record, Restore, State};
use read::Database;
pub(super) use saved::{is_database, read_saved};
use write::{Bucket, Entry};

const KEYS: &str = "key";
const LEASES: &str = "lease";
const META: &str = "meta";
/// All there are, in order.
const BUCKETS: [&str; 10] = [
    "alarm",
    "auth",
    "authRoles",
    "authUsers",
    "cluster",
    KEYS,
    LEASES,
    "members",
    "members_removed",
    META,
];
/// Keys of `meta`: the revisions of the last finished and the last scheduled compaction. Nothing
/// before either can be read.
const COMPACTED: &str = "finishedCompactRev";
const COMPACTING: &str = "scheduledCompactRev";

/// The suffix of a deletion's [`HistoryPosition`].
const DELETED: u8 = b't';

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(uint64, tag = "2")]
    create_revision: u64,
    #[prost(uint64, tag = "3")]
    mod_revision: u64,
    #[prost(uint64, tag = "4")]
    version: u64,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
    #[prost(int64, tag = "6")]
    lease: i64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Lease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl_seconds: i64,
}

/// Where a change is in history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HistoryPosition {
    revision: Revision,
    /// Which change of its transaction it is, from 0 on.
    step: u64,
}

impl HistoryPosition {
    fn encode(self) -> Vec<u8> {
        let (revision, step) = (self.revision.to_be_bytes(), self.step.to_be_bytes());
        [&revision[..], b"_", &step].concat()
    }

    /// The place, and whether it is that of a deletion.
    fn decode(bytes: &[u8]) -> Result<(Self, bool), String> {
        let read = || {
            let (revision, rest) = bytes.split_first_chunk()?;
            let (step, rest) = rest.strip_prefix(b"_")?.split_first_chunk()?;
            let place = Self {
                revision: u64::from_be_bytes(*revision),
                step: u64::from_be_bytes(*step),
            };
            match rest {
                [] => Some((place, false)),
                [DELETED] => Some((place, true)),
                _ => None,
            }
        };
        read().ok_or_else(|| format!("{} is not a valid revision", bytes.escape_ascii()))
    }
}

/// Writes keys, history and leases.
pub(super) fn write(state: &State, out: &mut impl Write) -> io::Result<()> {
    let mut base: Vec<Arc<Record>> = Vec::new();
    state.visit_base(|record| base.push(Arc::clone(record)));
    base.sort_by_key(|record| record.mod_revision());
    let mut leases: Vec<Entry> = state
        .leases()
        .map(|(id, ttl_seconds)| {
            let lease = Lease { id, ttl_seconds };
            (id.to_be_bytes().to_vec(), lease.encode_to_vec())
        })
        .collect();
    // Negative ids are the highest ones there.
    leases.sort_unstable();
    let meta: Vec<Entry> = (state.compacted() > 0)
        .then(|| {
            let revision = state.compacted();
            (
                COMPACTED.into(),
                HistoryPosition { revision, step: 0 }.encode(),
            )
        })
        .into_iter()
        .collect();
    let base = &base[..];
    let buckets = BUCKETS.map(|name| match name {
        KEYS => Bucket {
            name,
            entries: Box::new(move || Box::new(before(base).chain(since(state)))),
        },
        LEASES => listed(name, &leases),
        META => listed(name, &meta),
        _ => listed(name, &[]),
    });
    write::write(&buckets, out)
}

fn listed<'a>(name: &'static str, entries: &'a [Entry]) -> Bucket<'a> {
    Bucket {
        name,
        entries: Box::new(move || Box::new(entries.iter().cloned())),
    }
}

/// The keys as they were at the compaction point, which are in the order of their revisions.
fn before(base: &[Arc<Record>]) -> impl Iterator<Item = Entry> {
    let together = base.chunk_by(|one, next| one.mod_revision() == next.mod_revision());
    together.flat_map(|records| {
        (0..)
            .zip(records)
            .map(|(step, record)| put(step, record.show()))
    })
}

/// What was changed after the compaction point.
fn since(state: &State) -> impl Iterator<Item = Entry> {
    let revisions = (state.log_start()..).zip(state.log());
    revisions.flat_map(|(revision, edits)| {
        (0..)
            .zip(edits)
            .map(move |(step, edit)| match Change::from(edit) {
                Change::Put(kv) => put(step, kv),
                Change::Delete(key) => {
                    let mut place = HistoryPosition { revision, step }.encode();
                    place.push(DELETED);
                    let kv = KeyValue {
                        key,
                        ..KeyValue::default()
                    };
                    (place, kv.encode_to_vec())
                }
            })
    })
}

fn put(step: u64, kv: kv::KeyValue) -> Entry {
    let revision = kv.mod_revision;
    let kv = KeyValue {
        key: kv.key,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        value: kv.value,
        lease: kv.lease,
    };
    (
        HistoryPosition { revision, step }.encode(),
        kv.encode_to_vec(),
    )
}

/// Reads a database of so many bytes.
pub(super) fn read(input: impl Read + Seek, bytes: u64) -> Result<State, Unreadable> {
    let mut database = Database::open(input, bytes)?;
    let mut compacted = 0;
    database.visit(META, &mut |key, value| {
        if [COMPACTED, COMPACTING].map(str::as_bytes).contains(&key) {
            compacted = compacted.max(HistoryPosition::decode(value)?.0.revision);
        }
        Ok(())
    })?;
    let mut restore = Restore::new(compacted)?;
    database.visit(LEASES, &mut |_, value| {
        let lease = Lease::decode(value).map_err(|error| error.to_string())?;
        restore.lease(lease.id, lease.ttl_seconds)
    })?;
    let mut history = History {
        restore,
        compacted,
        next: compacted.max(FIRST_REVISION) + 1,
        base: BTreeMap::new(),
        last: None,
        changes: Vec::new(),
    };
    database.visit(KEYS, &mut |key, value| history.take(key, value))?;
    Ok(history.finish()?)
}

/// Replays changes into a state, in order.
struct History {
    restore: Restore,
    compacted: Revision,
    /// The next revision after the compaction point.
    next: Revision,
    /// The keys as they are at the compaction point, until it has been passed.
    base: BTreeMap<Bytes, kv::KeyValue>,
    last: Option<HistoryPosition>,
    /// Those of the last revision.
    changes: Vec<Change>,
}

impl History {
    fn take(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        let (place, deleted) = HistoryPosition::decode(key)?;
        if self.last.is_some_and(|last| place <= last) {
            return Err(format!("{place:?} comes after {:?}", self.last));
        }
        let kv = KeyValue::decode(value).map_err(|error| error.to_string())?;
        if self.last.is_some_and(|last| place.revision > last.revision) {
            self.end_revision()?;
        }
        self.last = Some(place);
        self.changes.push(if deleted {
            Change::Delete(kv.key)
        } else {
            Change::Put(kv::KeyValue {
                key: kv.key,
                value: kv.value,
                create_revision: kv.create_revision,
                mod_revision: kv.mod_revision,
                version: kv.version,
                lease: kv.lease,
            })
        });
        Ok(())
    }

    fn end_revision(&mut self) -> Result<(), String> {
        let changes = std::mem::take(&mut self.changes);
        let Some(HistoryPosition { revision, .. }) = self.last else {
            return Ok(());
        };
        if revision <= self.compacted {
            for change in changes {
                match change {
                    Change::Put(kv) => drop(self.base.insert(kv.key.clone(), kv)),
                    // The key's earlier versions are often compacted already.
                    Change::Delete(key) => drop(self.base.remove(&key)),
                }
            }
            return Ok(());
        }
        if revision != self.next {
            return Err(format!(
                "revision {} is missing, which comes before {revision}",
                self.next
            ));
        }
        self.next += 1;
        self.pass_base()?;
        self.restore.revision(changes)
    }

    fn pass_base(&mut self) -> Result<(), String> {
        let base = std::mem::take(&mut self.base);
        base.into_values().try_for_each(|kv| self.restore.base(kv))
    }

    fn finish(mut self) -> Result<State, String> {
        self.end_revision()?;
        self.pass_base()?;
        self.restore.finish()
    }
}
