//! Relates damaged files to the data that they hold.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use euston_data::Error;
use raft_store::internal::Damaged;
use raft_store::{FileId, KeyRange, KeyValue, OpenError, RangeRequest, RangeResponse, Store};

use crate::directory::Directory;
use crate::health::{Damage, Subject};
use crate::log::file_error;
use crate::records::history::{DELETED_OBJECTS, HISTORIES, History};
use crate::records::{self, DATABASES, Database, GARBAGE, OBJECTS, Object, UPLOADS};

type Keys<'a> = &'a dyn Fn(&RangeRequest) -> Result<RangeResponse, raft_store::Error>;

/// What each file holds; `None` for history, and for one that waits for its removal.
pub(crate) type Subjects = BTreeMap<FileId, Option<Subject>>;

/// Subjects, and the [`histories_position`] for which they hold.
pub(crate) type Known = (Subjects, (usize, u64));

/// The error for a failed read. Without an intact copy, neither a retry nor another server can help.
pub(crate) fn read_error(subject: Subject, error: io::Error) -> Error {
    let Some(&Damaged { is_lost, .. }) = error.get_ref().and_then(|inner| inner.downcast_ref())
    else {
        return file_error(error);
    };
    let message = Damage { subject, is_lost }.to_string();
    match is_lost {
        true => Error::Invalid(message),
        false => file_error(io::Error::other(message)),
    }
}

fn files_of(prefix: &str, record: &KeyValue) -> Result<Vec<FileId>, Error> {
    let ids = match prefix {
        DATABASES => {
            let Database { file, journal, .. } = records::decode(record.value.clone())?;
            vec![file, journal.unwrap_or_default().file]
        }
        HISTORIES => records::decode::<History>(record.value.clone())?.files(),
        OBJECTS | DELETED_OBJECTS => vec![records::decode::<Object>(record.value.clone())?.file],
        _ => return Ok(vec![records::file_of_key(&record.key)?]),
    };
    Ok(ids.iter().flat_map(|id| records::file_id(id)).collect())
}

/// May read all records. The files that none of them names are the event dispatcher's.
pub(crate) fn subjects(
    keys: Keys,
    mut files: BTreeSet<FileId>,
) -> Result<Subjects, raft_store::Error> {
    let mut found = Subjects::new();
    // In the order in which a file moves between the records.
    for prefix in [
        UPLOADS,
        DATABASES,
        OBJECTS,
        GARBAGE,
        HISTORIES,
        DELETED_OBJECTS,
    ] {
        if files.is_empty() {
            break;
        }
        for record in keys(&RangeRequest::new(KeyRange::prefix(prefix)))?.kvs {
            for file in files_of(prefix, &record).unwrap_or_default() {
                if files.remove(&file) {
                    found.insert(file, records::name_in(&record.key).map(Subject::Database));
                }
            }
        }
    }
    found.extend(files.into_iter().map(|file| (file, Some(Subject::Events))));
    Ok(found)
}

/// A member's damaged files, and whether each has a lost block.
pub(crate) fn files(store: &Store) -> BTreeMap<FileId, bool> {
    let mut files = BTreeMap::new();
    for damaged in store.files().iter().flat_map(|files| files.damaged()) {
        *files.entry(damaged.file).or_default() |= damaged.is_lost;
    }
    files
}

/// Changes with any history's record.
fn histories_position(store: &Store) -> (usize, u64) {
    let all = store.read_local(&RangeRequest::new(KeyRange::prefix(HISTORIES)));
    let all = all.map(|found| found.kvs).unwrap_or_default();
    (
        all.len(),
        all.iter()
            .map(|record| record.mod_revision)
            .max()
            .unwrap_or(0),
    )
}

/// A member's damage. `known` caches the subjects between calls.
pub(crate) fn list(store: &Store, (known, position): &mut Known) -> Vec<Damage> {
    let files = files(store);
    if files.is_empty() {
        return Vec::new();
    }
    // A replaced or deleted database's files become history, and may return.
    if std::mem::replace(position, histories_position(store)) != *position {
        known.clear();
    }
    known.retain(|file, _| files.contains_key(file));
    let new = files
        .keys()
        .copied()
        .filter(|file| !known.contains_key(file))
        .collect();
    known.extend(subjects(&|range| store.read_local(range), new).unwrap_or_default());
    let mut all = BTreeMap::new();
    for (file, is_lost) in files {
        if let Some(Some(subject)) = known.get(&file) {
            *all.entry(subject.clone()).or_default() |= is_lost;
        }
    }
    all.into_iter()
        .map(|(subject, is_lost)| Damage { subject, is_lost })
        .collect()
}

/// The revision that [`crate::force_new`] would return, and the data that would stay damaged. The member stays in its group. Blocks.
///
/// # Errors
/// If the log is in use, or too damaged to be opened.
pub fn check(data_dir: &Path) -> io::Result<Option<(u64, Vec<Subject>)>> {
    let directory = Directory::in_data_dir(data_dir);
    directory.identity()?;
    let (keys, files) = match raft_store::internal::check_member(&directory.store()) {
        Err(OpenError::Config { .. }) => return Ok(None),
        checked => checked.map_err(io::Error::other)?,
    };
    let subjects = subjects(&|range| keys.range(range), files.into_iter().collect());
    let subjects: BTreeSet<_> = subjects
        .map_err(io::Error::other)?
        .into_values()
        .flatten()
        .collect();
    Ok(Some((keys.revision(), subjects.into_iter().collect())))
}
