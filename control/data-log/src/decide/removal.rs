//! Removal of databases, of replaced objects' content and of abandoned uploads, in steps of bounded size.

use euston_data::{Error, Name};
use raft_store::{FileOp, KeyRange, Quota, Revision};

use super::history::{self, Change};
use super::{Transaction, clock, deleted, sqlite, uploads};
use crate::catalog::Origin;
use crate::records::{self, Database, Object, Upload};

/// Files per step.
const STEP: usize = 256;
/// How long an upload may pause.
const UPLOAD_IDLE_SECONDS: u64 = 600;

/// Ends all use of the database that was `created` at that revision, and returns whether a former owner may still hold a read lease.
pub(crate) fn begin_deletion(
    tx: &mut Transaction,
    name: &Name,
    created: Revision,
    (change, origin): (&Change, &Origin),
) -> Result<bool, Error> {
    let Some(mut database) = tx.get::<Database>(records::database(name))? else {
        return Ok(false);
    };
    if tx.created_at(records::database(name))? != Some(created) {
        return Ok(false);
    }
    if !database.is_deleting {
        super::existing(tx, name, database.kind())?;
        deleted::retire(tx, name, &mut database, change, origin)?;
    }
    tx.quota = Quota::Exempt;
    (database.is_deleting, database.owner) = (true, None);
    tx.put_before_writes(name, &database);
    Ok(database.is_leased)
}

/// Returns whether another step is needed.
pub(crate) fn continue_deletion(tx: &mut Transaction, name: &Name) -> Result<bool, Error> {
    let database: Option<Database> = tx.get(records::database(name))?;
    let Some(mut database) = database.filter(|database| database.is_deleting) else {
        return Ok(false);
    };
    if database.outgoing.is_some() {
        return deleted::continue_move(tx, name);
    }
    let objects = tx.list::<Object>(KeyRange::prefix(records::objects(name)), STEP)?;
    let more = objects.len() == STEP;
    for (key, object) in objects {
        tx.change_file(FileOp::Remove(records::file_id(&object.file)?));
        tx.delete(KeyRange::Key(key));
    }
    if more {
        return Ok(true);
    }
    for (key, _) in tx.list::<Upload>(KeyRange::prefix(records::uploads(name)), STEP)? {
        uploads::abort(tx, key, |_| false)?;
    }
    history::remove(tx, name, &mut database)?;
    sqlite::remove_files(tx, &mut database)?;
    tx.delete(KeyRange::prefix(records::containers(name)));
    tx.delete(KeyRange::Key(records::database(name)));
    Ok(false)
}

/// Removes what has expired, and returns whether another step is needed.
pub(crate) fn collect_garbage(tx: &mut Transaction) -> Result<bool, Error> {
    let now = clock::seconds(tx)?;
    let due = KeyRange::between(records::GARBAGE, records::garbage(now, &[]));
    let mut garbage = tx.list::<()>(due, STEP)?;
    // An earlier release may have stored times in the future.
    let future = match clock::peek(tx)? {
        Some(_) => now + UPLOAD_IDLE_SECONDS,
        None => u64::MAX - 1,
    };
    if garbage.is_empty() {
        let [from, to] = [future, u64::MAX].map(|time| records::garbage(time, &[]));
        garbage = tx.list(KeyRange::between(from, to), STEP)?;
    }
    let more = garbage.len() == STEP;
    for (key, ()) in garbage {
        tx.change_file(FileOp::Remove(records::file_of_key(&key)?));
        tx.delete(KeyRange::Key(key));
    }
    let is_active = |upload: &Upload| {
        upload.written_at + UPLOAD_IDLE_SECONDS > now && upload.written_at < future
    };
    let all = tx.list::<Upload>(KeyRange::prefix(records::UPLOADS), 0)?;
    let abandoned = all.into_iter().filter(|(_, upload)| !is_active(upload));
    for (key, _) in abandoned.take(STEP) {
        uploads::abort(tx, key, is_active)?;
    }
    Ok(more)
}
