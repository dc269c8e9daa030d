//! Deleted databases that are kept for a time. A blob store's entries move between keys in steps, which any server can continue.

use bytes::Bytes;
use euston_data::{Error, Name};
use raft_store::{FileOp, KeyRange, Op, Quota};

use super::history::{self, Change};
use super::{Capacity, Transaction, clock, find, sqlite};
use crate::catalog::Origin;
use crate::records::history::{Deleted, EVICTIONS, Eviction, History, SECOND, entries, key};
use crate::records::{self, Database, Object};

/// Entries per step.
const STEP: usize = 256;
/// Beyond this number of records, the oldest is dropped.
const EVICTIONS_MAX: usize = 1000;
/// A SQLite database without tables.
const EMPTY_BYTES: u64 = 4096;

fn live_entries(name: &Name) -> [Bytes; 2] {
    [records::containers(name), records::objects(name)]
}

fn is_empty(database: &Database) -> bool {
    match database.is_blobs {
        true => database.entries == 0,
        false => database.size <= EMPTY_BYTES,
    }
}

/// Takes a database's content out of its record, and keeps it if there is any and `change` has a retention.
pub(super) fn retire(
    tx: &mut Transaction,
    name: &Name,
    database: &mut Database,
    change: &Change,
    origin: &Origin,
) -> Result<(), Error> {
    let (id, mut history) = match &database.history {
        Some(head) => (head.id, history::load(tx, name, head)?),
        None => (change.id, History::default()),
    };
    // Opening a new database commits its first page.
    let has_content = !is_empty(database) || (!database.is_blobs && database.version > 1);
    let Some(retention) = change.retention.filter(|_| has_content) else {
        return Ok(());
    };
    history.deleted = Some(Deleted {
        database: database.clone(),
        at: change.now,
        expires_at: change.now.saturating_add(retention.micros()),
        namespace_uid: origin.namespace_uid.clone(),
        settings: origin.settings.clone(),
        is_complete: !database.is_blobs,
        is_erasing: false,
    });
    history::store(tx, name, id, &history);
    (database.file, database.journal, database.history) = (Bytes::new(), None, None);
    database.outgoing = database.is_blobs.then_some(id);
    Ok(())
}

/// Moves some entries, or without `to` removes them. Returns their number, and the size of the removed ones.
fn move_entries(
    tx: &mut Transaction,
    from: [Bytes; 2],
    to: Option<[Bytes; 2]>,
) -> Result<(u64, u64), Error> {
    let (mut count, mut bytes) = (0, 0);
    for (part, prefix) in from.iter().enumerate() {
        for entry in (tx.keys)(KeyRange::prefix(prefix.clone()), STEP / 2)? {
            if let Some(to) = &to {
                let moved = [&to[part], &entry.key[prefix.len()..]].concat();
                tx.txn.success.push(Op::put(moved, entry.value));
            } else if part == 1 {
                let object: Object = records::decode(entry.value)?;
                tx.change_file(FileOp::Remove(records::file_id(&object.file)?));
                bytes += object.size;
            }
            tx.delete(KeyRange::Key(entry.key));
            count += 1;
        }
    }
    Ok((count, bytes))
}

/// One step of moving a blob store's entries. Returns whether there was one.
pub(crate) fn continue_move(tx: &mut Transaction, name: &Name) -> Result<bool, Error> {
    let mut database: Database = tx.get(records::database(name))?.unwrap_or_default();
    if let Some(id) = database.outgoing {
        let mut history: History = tx.get(key(name, id))?.unwrap_or_default();
        let kept = history
            .deleted
            .as_mut()
            .filter(|deleted| !deleted.is_erasing);
        let (count, _) = move_entries(tx, live_entries(name), kept.is_some().then(|| entries(id)))?;
        database.outgoing = (count > 0).then_some(id);
        if let Some(deleted) = kept {
            // Written in each step, so that an erasure which has listed the entries conflicts with it.
            deleted.is_complete = count == 0;
            history::store(tx, name, id, &history);
        }
    } else if let Some(id) = database.incoming {
        let (count, _) = move_entries(tx, entries(id), Some(live_entries(name)))?;
        database.incoming = (count > 0).then_some(id);
    } else {
        return Ok(false);
    }
    tx.quota = Quota::Exempt;
    tx.put(records::database(name), &database);
    Ok(true)
}

/// One step of erasing a deleted database, or a history whose database has none. Returns whether another is needed.
pub(crate) fn erase(tx: &mut Transaction, name: &Name, id: u64) -> Result<bool, Error> {
    let Some(mut history) = tx.get::<History>(key(name, id))? else {
        return Ok(false);
    };
    tx.quota = Quota::Exempt;
    if let Some(deleted) = &mut history.deleted {
        let (count, bytes) = move_entries(tx, entries(id), None)?;
        if count > 0 {
            deleted.is_erasing = true;
            deleted.database.entries = deleted.database.entries.saturating_sub(count);
            deleted.database.size = deleted.database.size.saturating_sub(bytes);
            history::store(tx, name, id, &history);
            return Ok(true);
        }
    } else {
        let database: Database = tx.get(records::database(name))?.unwrap_or_default();
        if database.history.is_some_and(|head| head.id == id) {
            return Ok(false);
        }
    }
    for file in history.files() {
        tx.change_file(FileOp::Remove(records::file_id(&file)?));
    }
    tx.delete(KeyRange::Key(key(name, id)));
    Ok(false)
}

/// As [`erase`], but before the end of its retention. It leaves a record for the namespace.
pub(crate) fn evict(tx: &mut Transaction, name: &Name, id: u64) -> Result<bool, Error> {
    let history: History = tx.get(key(name, id))?.unwrap_or_default();
    if let Some(deleted) = history.deleted.filter(|one| !one.is_erasing) {
        let all = tx.list::<Eviction>(KeyRange::prefix(EVICTIONS), 0)?;
        if let Some((oldest, _)) = all.first().filter(|_| all.len() >= EVICTIONS_MAX) {
            tx.delete(KeyRange::Key(oldest.clone()));
        }
        let eviction = Eviction {
            namespace: name.namespace().to_owned(),
            name: name.name().to_owned(),
            namespace_uid: deleted.namespace_uid,
            at: clock::seconds(tx)? * SECOND,
            expires_at: deleted.expires_at,
        };
        tx.put(
            format!("{EVICTIONS}{:016x}{id:016x}", eviction.at).into(),
            &eviction,
        );
    }
    erase(tx, name, id)
}

/// Makes a deleted database the content of `target`, whose present content counts as deleted instead. Returns whether a former
/// owner may still hold a read lease.
pub(crate) fn undelete(
    tx: &mut Transaction,
    (name, id): (&Name, u64),
    (target, may_replace): (&Name, bool),
    (change, origin): (&Change, &Origin),
    capacity: &Capacity,
) -> Result<bool, Error> {
    let mut history: History = tx.get(key(name, id))?.unwrap_or_default();
    let deleted = history
        .deleted
        .take()
        .filter(|one| one.is_complete && !one.is_erasing);
    let gone = || Error::NotFound(format!("the deleted database {name} is no longer kept"));
    let mut database = deleted.ok_or_else(gone)?.database;
    let mut present = find(tx, target, database.kind())?.unwrap_or_default();
    let has_content = match present.is_blobs {
        // Applications create their containers when they start.
        true => !tx
            .list::<Object>(KeyRange::prefix(records::objects(target)), 1)?
            .is_empty(),
        false => !is_empty(&present),
    };
    if has_content && !may_replace {
        return Err(Error::Invalid(format!(
            "the database {target} has content; use --replace to delete that, or --as for another name"
        )));
    }
    capacity.check(target, present.size, database.size)?;
    retire(tx, target, &mut present, change, origin)?;
    history::remove(tx, target, &mut present)?;
    sqlite::remove_files(tx, &mut present)?;
    if database.is_blobs {
        // The entries of an ID without a record are removed.
        (database.outgoing, database.incoming) = (Some(change.id), Some(id));
    }
    database.version = database.version.max(present.version) + 1;
    database.epoch = database.epoch.max(present.epoch) + 1;
    (database.owner, database.grants) = (None, present.grants);
    database.is_leased = present.is_leased;
    if target != name {
        tx.delete(KeyRange::Key(key(name, id)));
    }
    history::store(tx, target, id, &history);
    tx.put_before_writes(target, &database);
    Ok(database.is_leased)
}
