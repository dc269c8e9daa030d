//! The bytes that each namespace uses, for quotas and shares. They are counted once, and then updated from the log's history.

use std::collections::HashMap;

use euston_data::{Error, Name};
use futures::FutureExt;
use raft_store::{EventKind, KeyRange, KeyValue, RangeRequest, Revision, Store};

use crate::log::store_error;
use crate::records::{self, DATABASES, Database, Upload};
use crate::space::Space;

/// What the store keeps for a record beside its key and value, and the disk for a file beside its content.
const RECORD_OVERHEAD_BYTES: u64 = 384;
const FILE_OVERHEAD_BYTES: u64 = 2048;

/// The sizes of all databases, with their unfinished objects, as of one revision.
#[derive(Default)]
pub(crate) struct Usage {
    /// The Raft group and its revision; `None` before the first count.
    position: Option<(u64, Revision)>,
    /// By `NAMESPACE` and by `NAMESPACE/NAME`. Entries of 0 bytes are removed.
    bytes: HashMap<Box<[u8]>, u64>,
    /// By namespace, what quotas do not count: records, files, and the content of replaced objects.
    records: HashMap<Box<[u8]>, Space>,
    /// By namespace, the memory of the outbox.
    outbox: HashMap<String, u64>,
}

impl Usage {
    /// The bytes of the other databases in a database's namespace, in the state that this member has.
    pub(crate) fn of_others(&mut self, store: &Store, name: &Name) -> Result<u64, Error> {
        self.update(store)?;
        let of = |key: &str| self.bytes.get(key.as_bytes()).copied().unwrap_or(0);
        Ok(of(name.namespace()).saturating_sub(of(&name.to_string())))
    }

    /// The bytes of the outbox of a database's namespace.
    pub(crate) fn of_outbox(&mut self, store: &Store, name: &Name) -> Result<u64, Error> {
        self.update(store)?;
        Ok(self.outbox.get(name.namespace()).copied().unwrap_or(0))
    }

    fn update(&mut self, store: &Store) -> Result<(), Error> {
        let group = store.status().cluster_id;
        let known = self.position.take().filter(|(known, _)| *known == group);
        let revision = match known.and_then(|(_, revision)| self.follow(store, revision)) {
            Some(revision) => revision,
            None => self.count(store)?,
        };
        self.position = Some((group, revision));
        Ok(())
    }

    /// What a database's namespace has, as of the last [`Self::of_others`].
    pub(crate) fn of_namespace(&self, name: &Name) -> Space {
        let namespace = name.namespace().as_bytes();
        let mut held = self.records.get(namespace).copied().unwrap_or_default();
        held.bytes += self.bytes.get(namespace).unwrap_or(&0);
        held
    }

    fn change_records(
        &mut self,
        namespace: &[u8],
        record: &KeyValue,
        bytes: u64,
        apply: fn(u64, u64) -> u64,
    ) {
        let size = (record.key.len() + record.value.len()) as u64 + RECORD_OVERHEAD_BYTES;
        let held = self.records.entry(namespace.into()).or_default();
        held.bytes = apply(held.bytes, bytes + FILE_OVERHEAD_BYTES);
        (held.files, held.record_bytes) = (apply(held.files, 1), apply(held.record_bytes, size));
        if held.files == 0 {
            self.records.remove(namespace);
        }
    }

    fn count(&mut self, store: &Store) -> Result<Revision, Error> {
        self.bytes.clear();
        self.records.clear();
        self.outbox.clear();
        let revision = store.revision();
        for prefix in records::OF_NAMESPACES
            .into_iter()
            .chain([records::GARBAGE, records::OUTBOX])
        {
            let request = RangeRequest {
                at_revision: Some(revision),
                ..RangeRequest::new(KeyRange::prefix(prefix))
            };
            for record in store.read_local(&request).map_err(store_error)?.kvs {
                self.change(&record, u64::saturating_add)?;
            }
        }
        Ok(revision)
    }

    /// Applies the changes after `revision`, and returns the new one. `None` if the history no longer has them.
    fn follow(&mut self, store: &Store, revision: Revision) -> Option<Revision> {
        let current = store.revision();
        let mut changes = store.watch(KeyRange::all(), revision + 1).ok()?;
        // Up to `current`, the watch reads the history and never waits.
        while changes.progress() < current {
            let Some(batch) = changes.next().now_or_never() else {
                continue;
            };
            for event in batch.ok()?.events.iter() {
                if let Some(old) = &event.prev_kv {
                    self.change(old, u64::saturating_sub).ok()?;
                }
                if event.kind == EventKind::Put {
                    self.change(&event.kv, u64::saturating_add).ok()?;
                }
            }
        }
        Some(changes.progress())
    }

    fn change(&mut self, record: &KeyValue, apply: fn(u64, u64) -> u64) -> Result<(), Error> {
        if let Some(namespace) = records::namespace_of(&record.key) {
            self.change_records(namespace, record, 0, apply);
        } else if let Some(namespace) = records::namespace_in_outbox(&record.key) {
            let size = (record.key.len() + record.value.len()) as u64 + RECORD_OVERHEAD_BYTES;
            let bytes = apply(self.outbox.remove(namespace).unwrap_or(0), size);
            self.outbox
                .extend((bytes > 0).then(|| (namespace.to_owned(), bytes)));
        } else if record.key.starts_with(records::GARBAGE.as_bytes()) {
            let garbage: records::Garbage = records::decode(record.value.clone())?;
            self.change_records(garbage.namespace.as_bytes(), record, garbage.size, apply);
        }
        let (name, size) = if let Some(name) = record.key.strip_prefix(DATABASES.as_bytes()) {
            (
                name,
                records::decode::<Database>(record.value.clone())?.size,
            )
        } else if let Some(name) = records::name_of_upload(&record.key) {
            let upload: Upload = records::decode(record.value.clone())?;
            (name, if upload.is_object { upload.size } else { 0 })
        } else {
            return Ok(());
        };
        let namespace = name.split(|byte| *byte == b'/').next().unwrap_or_default();
        for key in [namespace, name] {
            let (key, bytes) = self
                .bytes
                .remove_entry(key)
                .unwrap_or_else(|| (key.into(), 0));
            let bytes = apply(bytes, size);
            if bytes > 0 {
                self.bytes.insert(key, bytes);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use raft_store::Txn;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[tokio::test]
    async fn it_follows_random_changes_and_compactions() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(raft_store::Config::new("a", dir.path()));
        let store = store.await.unwrap();
        let names = [("a", "x"), ("a", "y"), ("a", "z"), ("ab", "x")];
        let names = names.map(|(namespace, name)| Name::new(namespace, name).unwrap());
        let (mut random, mut usage) = (StdRng::seed_from_u64(1), Usage::default());
        // For each name, the size of the database and of an unfinished object.
        let mut sizes = [[0; 2]; 4];
        for step in 0..150 {
            let (index, part) = (random.random_range(0..4), random.random_range(0..2));
            let (size, is_object) = (random.random_range(0..1000), random.random());
            let (key, value, mut counted) = if part == 0 {
                let record = Database {
                    size,
                    ..Database::default()
                };
                let key = records::database(&names[index]);
                (key, record.encode_to_vec(), size)
            } else {
                let record = Upload {
                    size,
                    written_at: 0,
                    is_object,
                };
                let key = records::upload(&names[index], &[b'/'; 16]);
                (key, record.encode_to_vec(), size * u64::from(is_object))
            };
            let mut txn = Txn::put(key.clone(), value);
            if random.random_ratio(1, 4) {
                (txn, counted) = (Txn::delete(KeyRange::Key(key)), 0);
            }
            store.txn(txn).await.unwrap();
            sizes[index][part] = counted;
            if random.random_ratio(1, 20) && store.compacted() < store.revision() {
                store.compact(store.revision()).await.unwrap();
            }
            if random.random_ratio(1, 3) {
                let expected = sizes[1..3].iter().flatten().sum();
                assert_eq!(usage.of_others(&store, &names[0]), Ok(expected), "{step}");
            }
        }
    }
}
