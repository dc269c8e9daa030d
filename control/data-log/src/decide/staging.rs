//! The entries of a whole blob store: listing them for an export, and staging them for an import.
//!
//! An import is staged as an incomplete deleted store, which expires if it is abandoned, and is then recovered like one.

use bytes::Bytes;
use euston_data::{Error, Name};
use raft_store::{FileOp, KeyRange};

use super::{Capacity, Transaction, blobs, clock, history};
use crate::blob_archive::Entry;
use crate::records::history::{Deleted, History, SECOND, entries, key};
use crate::records::{self, Container, Database, Object};

/// How long an import may pause.
const IDLE_SECONDS: u64 = 600;

/// Each container, followed by its objects with their files.
pub(crate) fn list(tx: &Transaction, name: &Name) -> Result<Vec<(Entry, Bytes)>, Error> {
    let text =
        |key: Bytes, prefix: &Bytes| String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
    let (prefix, mut all) = (records::containers(name), Vec::new());
    for (key, Container { created_at }) in tx.list(KeyRange::prefix(prefix.clone()), 0)? {
        let container = text(key, &prefix);
        let entry = |object, created_at, size| Entry {
            container: container.clone(),
            object,
            created_at,
            size,
        };
        all.push((entry(None, created_at, 0), Bytes::new()));
        let prefix = records::objects_in(name, &container);
        for (
            key,
            Object {
                created_at,
                size,
                file,
            },
        ) in tx.list(KeyRange::prefix(prefix.clone()), 0)?
        {
            all.push((entry(Some(text(key, &prefix)), created_at, size), file));
        }
    }
    Ok(all)
}

/// One step of an import, which can be repeated.
#[derive(Default)]
pub(crate) struct Step {
    /// New ones, with the files of objects.
    pub(crate) entries: Vec<(Entry, Bytes)>,
    pub(crate) writes: Vec<FileOp>,
    /// The bytes of `writes`.
    pub(crate) bytes: usize,
    /// The bytes and the entries of all earlier steps.
    pub(crate) before: (u64, u64),
    pub(crate) is_last: bool,
}

impl Step {
    /// The same as `before`, with this step.
    pub(crate) fn after(&self) -> (u64, u64) {
        (
            self.before.0 + self.bytes as u64,
            self.before.1 + self.entries.len() as u64,
        )
    }
}

pub(crate) fn stage(
    tx: &mut Transaction,
    (name, id): (&Name, u64),
    step: &Step,
    namespace_uid: &str,
    capacity: &Capacity,
) -> Result<(), Error> {
    let staged = tx
        .get::<History>(key(name, id))?
        .and_then(|history| history.deleted);
    if staged.map_or(step.before != (0, 0), |staged| staged.is_erasing) {
        return Err(Error::Full(
            "the unfinished import was erased, to free space or by a purge".into(),
        ));
    }
    let (size, count) = step.after();
    capacity.check(name, step.before.0, size)?;
    let allowed = blobs::entries_max(capacity);
    if count > allowed {
        return Err(Error::Full(format!(
            "the limit of {name} allows {allowed} containers and objects"
        )));
    }
    let [containers, objects] = entries(id);
    for (entry, file) in &step.entries {
        let Entry {
            created_at, size, ..
        } = *entry;
        let Some(object) = &entry.object else {
            tx.put(
                [&containers, entry.container.as_bytes()].concat().into(),
                &Container { created_at },
            );
            continue;
        };
        let container =
            records::objects_in(name, &entry.container).slice(records::objects(name).len()..);
        tx.put(
            [&objects, &container, object.as_bytes()].concat().into(),
            &Object {
                created_at,
                size,
                file: file.clone(),
            },
        );
    }
    step.writes
        .iter()
        .for_each(|write| tx.change_file(write.clone()));
    let now = clock::seconds(tx)?;
    let deleted = Some(Deleted {
        database: Database {
            is_blobs: true,
            size,
            entries: count,
            ..Database::default()
        },
        at: now * SECOND,
        expires_at: (now + IDLE_SECONDS) * SECOND,
        namespace_uid: namespace_uid.to_owned(),
        is_complete: step.is_last,
        ..Deleted::default()
    });
    history::store(
        tx,
        name,
        id,
        &History {
            deleted,
            ..History::default()
        },
    );
    Ok(())
}
