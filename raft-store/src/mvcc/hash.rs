//! A checksum of the keys, to compare members by.

use super::{Record, State};
use crate::error::Error;
use crate::kv::{KeyRange, Revision};

/// A checksum of the keys that [`crate::Store::txn`]s have produced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateHash {
    /// The checksum.
    pub hash: u32,
    /// The revision that it is of.
    pub revision: Revision,
    /// The compaction point of the member that was asked. Has no part in the hash.
    pub compacted: Revision,
}

impl State {
    /// The hash of every key as it was at revision `at` (0: the newest), with its value, revisions, version and lease.
    ///
    /// Members that agree on a revision have the same hash of it, wherever their compactions are. (etcd's covers the
    /// history since the compaction point too, so that it can be compared only between members compacted alike.)
    ///
    /// # Errors
    /// [`Error::Compacted`] and [`Error::FutureRevision`] for a revision that cannot be read.
    pub(crate) fn hash(&self, at: Revision) -> Result<StateHash, Error> {
        let revision = if at == 0 { self.revision } else { at };
        self.check_revision(revision)?;
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&revision.to_le_bytes());
        let all = KeyRange::all();
        if revision == self.revision {
            // The newest revision needs no search for superseded versions.
            self.live_in(&all)
                .for_each(|record| add(&mut hasher, record));
        } else {
            self.visit_at(&all, revision, |record| add(&mut hasher, record));
        }
        Ok(StateHash {
            hash: hasher.finalize(),
            revision,
            compacted: self.compacted,
        })
    }
}

/// Lengths first, so that no two lists of keys are the same bytes.
fn add(hasher: &mut crc32fast::Hasher, record: &Record) {
    let numbers = [
        record.key.len() as u64,
        record.value.len() as u64,
        record.create_revision,
        record.mod_revision,
        record.version,
        record.lease.cast_unsigned(),
    ];
    for number in numbers {
        hasher.update(&number.to_le_bytes());
    }
    hasher.update(&record.key);
    hasher.update(&record.value);
}
