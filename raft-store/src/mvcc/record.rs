//! The stored form of key versions and changes.
//!
//! There is a record for every key and for every write since the last compaction, and records
//! dominate a store's memory. So a value is allocated at its exact length, all versions share one
//! key, and the history refers to the existing records. Readers and watchers get a [`KeyValue`],
//! which is created on demand and shares its key and value with the record.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;

use crate::kv::{Event, EventKind, KeyValue, Revision};

/// The bytes of a key, in one shared allocation.
pub(super) type Key = Arc<[u8]>;

/// A version of a key.
#[derive(Debug)]
pub(crate) struct Record {
    pub(super) key: Key,
    pub(super) value: Box<[u8]>,
    pub(super) create_revision: Revision,
    pub(super) mod_revision: Revision,
    /// 0 for a deletion.
    pub(super) version: u64,
    pub(super) lease: i64,
}

impl Record {
    /// A tombstone, which has only the key and the deleting revision.
    pub(super) fn deletion(revision: Revision, key: Key) -> Self {
        Self {
            key,
            value: Box::default(),
            create_revision: 0,
            mod_revision: revision,
            version: 0,
            lease: 0,
        }
    }

    /// The record for `kv`. `known` is the key of its earlier versions, which is then shared.
    pub(super) fn of(kv: KeyValue, known: Option<&Key>) -> Self {
        Self {
            key: known.map_or_else(|| Key::from(&kv.key[..]), Arc::clone),
            // Reuses the allocation if it is not shared.
            value: Vec::from(kv.value).into_boxed_slice(),
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            lease: kv.lease,
        }
    }

    /// The revision that made it.
    pub(crate) fn mod_revision(&self) -> Revision {
        self.mod_revision
    }

    /// Bytes of key and value.
    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }

    /// Converts the record to its public form.
    pub(crate) fn show(self: &Arc<Self>) -> KeyValue {
        KeyValue {
            value: if self.value.is_empty() {
                Bytes::new()
            } else {
                Bytes::from_owner(Value(Arc::clone(self)))
            },
            ..self.show_without_value()
        }
    }

    /// The same with an empty value.
    pub(super) fn show_without_value(&self) -> KeyValue {
        KeyValue {
            key: show_key(&self.key),
            value: Bytes::new(),
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            lease: self.lease,
        }
    }
}

/// Converts a key to its public form.
pub(super) fn show_key(key: &Key) -> Bytes {
    Bytes::from_owner(Arc::clone(key))
}

/// Lends the value of a record.
struct Value(Arc<Record>);

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        &self.0.value
    }
}

/// A transaction's change to one key.
#[derive(Clone, Debug)]
pub(crate) struct Edit {
    /// The key afterwards; for a deletion, see [`Record::deletion`].
    pub(super) after: Arc<Record>,
    /// The key before; `None` where this created it.
    pub(super) before: Option<Arc<Record>>,
}

impl Edit {
    pub(crate) fn key(&self) -> &[u8] {
        &self.after.key
    }

    pub(super) fn is_deletion(&self) -> bool {
        self.after.version == 0
    }

    /// Whether the transaction had changed the key before.
    pub(crate) fn is_second(&self) -> bool {
        self.before
            .as_ref()
            .is_some_and(|before| before.mod_revision == self.after.mod_revision)
    }

    fn event(&self) -> Event {
        Event {
            kind: if self.is_deletion() {
                EventKind::Delete
            } else {
                EventKind::Put
            },
            kv: self.after.show(),
            prev_kv: self.before.as_ref().map(Record::show),
        }
    }
}

/// What a transaction changed, in the order of its steps. Nearly all change one key, and need no allocation for it.
#[derive(Clone, Debug)]
pub(crate) enum Edits {
    One(Edit),
    Many(Arc<Vec<Edit>>),
}

impl Edits {
    /// The changes as watchers see them.
    pub(crate) fn events(&self) -> Arc<[Event]> {
        self.iter().map(Edit::event).collect()
    }
}

impl From<Vec<Edit>> for Edits {
    fn from(changes: Vec<Edit>) -> Self {
        match <[Edit; 1]>::try_from(changes) {
            Ok([one]) => Self::One(one),
            Err(mut many) => {
                many.shrink_to_fit();
                Self::Many(Arc::new(many))
            }
        }
    }
}

impl Deref for Edits {
    type Target = [Edit];

    fn deref(&self) -> &[Edit] {
        match self {
            Self::One(change) => std::slice::from_ref(change),
            Self::Many(changes) => changes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_takes_no_more_than_it_was_made_for() {
        // The estimates in `history` depend on these sizes.
        assert_eq!(size_of::<Record>(), 64);
        assert_eq!(size_of::<Edits>(), 16);
    }

    #[test]
    fn what_is_shown_is_no_copy() {
        let kv = KeyValue {
            key: "key".into(),
            value: "value".into(),
            create_revision: 2,
            mod_revision: 3,
            version: 2,
            lease: 1,
        };
        let record = Arc::new(Record::of(kv.clone(), None));
        let shown = record.show();
        assert_eq!(shown, kv);
        assert_eq!(shown.value.as_ptr(), record.value.as_ptr());
        assert_eq!(shown.key.as_ptr(), record.key.as_ptr());
    }
}
