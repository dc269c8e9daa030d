//! Ownership and commits of SQLite databases.

use bytes::Bytes;
use euston_data::log::{self, Acquire, CHUNK_BYTES, Commit, EXTENTS_MAX, Extent, Ownership, Reply};
use euston_data::{Error, Kind, Name};
use raft_store::FileOp;

use super::history::{self, Change, Recorder};
use super::{Capacity, Transaction, existing, find, uploads};
use crate::records::{self, Database, Grant, Journal, Owner};

const GRANT_SECONDS: u64 = 60;
/// Older grants are dropped.
const GRANTS_MAX: usize = 8;
const ADDRESS_BYTES_MAX: usize = 512;

/// The record, if `token` is its owner's.
pub(crate) fn owned(tx: &mut Transaction, name: &Name, token: &[u8]) -> Result<Database, Error> {
    let database: Option<Database> = tx.get(records::database(name))?;
    let is_owner = |owner: &Owner| owner.token == token && owner.group == tx.group;
    let database = database.filter(|database| database.owner.as_ref().is_some_and(is_owner));
    database.ok_or(Error::Fenced)
}

/// `tokens` are random.
pub(crate) fn acquire(
    tx: &mut Transaction,
    name: &Name,
    node: &str,
    call: &Acquire,
    tokens: &[Bytes; 2],
    capacity: &Capacity,
) -> Result<Reply, Error> {
    if call.address.len() > ADDRESS_BYTES_MAX {
        return Err(Error::Invalid("the node's address is too long".into()));
    }
    let mut database = existing(tx, name, Kind::SQLite)?;
    if let Some(owner) = database.owner.take()
        && owner.group == tx.group
        && owner.node != node
        && call.take_from_epoch != database.epoch
    {
        let owner = log::Owner {
            node: owner.node,
            address: owner.address,
            epoch: database.epoch,
            caller_token: owner.caller_token,
        };
        return Ok(Reply {
            owner: Some(owner),
            ..Reply::default()
        });
    }
    let [token, caller_token] = tokens.clone();
    database.epoch += 1;
    let ownership = Ownership {
        epoch: database.epoch,
        token: token.clone(),
        caller_token: caller_token.clone(),
        version: database.version,
        size: database.size,
        must_wait: database.is_leased,
    };
    database.is_leased = true;
    database.owner = Some(Owner {
        node: node.to_owned(),
        address: call.address.clone(),
        token,
        caller_token,
        group: tx.group,
    });
    tx.put(records::database(name), &database);
    Ok(Reply {
        ownership: Some(ownership),
        // A restored cluster is another group, and replaced content is in another file.
        data: [&tx.group.to_be_bytes()[..], &database.file]
            .concat()
            .into(),
        ..confirmation(&database, capacity)
    })
}

pub(crate) fn confirmation(database: &Database, capacity: &Capacity) -> Reply {
    Reply {
        bytes_max: capacity.bytes_max(database.size).0,
        ..Reply::default()
    }
}

pub(crate) fn release(tx: &mut Transaction, name: &Name, token: &[u8]) -> Result<(), Error> {
    let mut database = match owned(tx, name, token) {
        Err(Error::Fenced) => return Ok(()),
        found => found?,
    };
    (database.owner, database.is_leased) = (None, false);
    tx.put(records::database(name), &database);
    Ok(())
}

/// Rejects a commit that no owner would send.
pub(crate) fn check_commit(call: &Commit) -> Result<(), Error> {
    let bytes: usize = call.extents.iter().map(|extent| extent.data.len()).sum();
    let end = |extent: &Extent| extent.offset.saturating_add(extent.data.len() as u64);
    let problem = if call.extents.len() > EXTENTS_MAX || bytes > CHUNK_BYTES {
        "is too large"
    } else if call.extents.iter().any(|extent| end(extent) > call.size) {
        "writes beyond the end of the database"
    } else if !call.extents.is_empty() && !call.upload.is_empty() {
        "has both extents and an upload"
    } else {
        return Ok(());
    };
    Err(Error::Invalid(format!("the commit {problem}")))
}

/// `journal_size` is the size at which the call's upload was found valid. `None` if an earlier journal must be applied first.
pub(crate) fn commit(
    tx: &mut Transaction,
    name: &Name,
    call: &Commit,
    journal_size: Option<u64>,
    capacity: &Capacity,
    recorder: &mut Recorder,
) -> Result<Option<Reply>, Error> {
    let mut database = owned(tx, name, &call.token)?;
    if call.base_version.checked_add(1) == Some(database.version) {
        // A repetition.
        super::takeover::respond(tx, name, &mut database);
        return Ok(Some(confirmation(&database, capacity)));
    }
    if call.base_version != database.version {
        return Err(Error::Invalid(format!(
            "the commit follows version {}, but the database is at {}",
            call.base_version, database.version
        )));
    }
    if database.journal.is_some() {
        return Ok(None);
    }
    capacity.check(name, database.size, call.size)?;
    recorder.commit(tx, name, &mut database, &call.extents, call.size)?;
    let file = records::file_id(&database.file)?;
    if !call.upload.is_empty() {
        let size = uploads::take(tx, name, &call.upload)?.size;
        if Some(size) != journal_size {
            return Err(Error::Invalid("the commit's upload has changed".into()));
        }
        database.journal = Some(Journal {
            file: call.upload.clone(),
            size,
            applied: 0,
        });
    }
    for extent in &call.extents {
        tx.change_file(FileOp::Write(file, extent.offset, extent.data.clone()));
    }
    let keeps_end = database
        .history
        .as_ref()
        .is_some_and(|head| head.file_bytes > call.size);
    if call.size != database.size && !keeps_end {
        tx.change_file(FileOp::Resize(file, call.size));
    }
    (database.size, database.version) = (call.size, database.version + 1);
    tx.put(records::database(name), &database);
    Ok(Some(confirmation(&database, capacity)))
}

/// Writes the extents that follow `journal.applied` and end at `applied`, unless that has been done.
pub(crate) fn apply_journal(
    tx: &mut Transaction,
    name: &Name,
    journal: &Journal,
    extents: &[Extent],
    applied: u64,
    recorder: &mut Recorder,
) -> Result<(), Error> {
    let database: Option<Database> = tx.get(records::database(name))?;
    let Some(mut database) = database.filter(|found| found.journal.as_ref() == Some(journal))
    else {
        return Ok(());
    };
    let file = records::file_id(&database.file)?;
    recorder.continue_commit(tx, name, &mut database, extents)?;
    for extent in extents {
        tx.change_file(FileOp::Write(file, extent.offset, extent.data.clone()));
    }
    database.journal = (applied < journal.size).then(|| Journal {
        applied,
        ..journal.clone()
    });
    if database.journal.is_none() {
        tx.change_file(FileOp::Remove(records::file_id(&journal.file)?));
    }
    tx.put(records::database(name), &database);
    Ok(())
}

/// Makes an upload the database's file. Returns whether a former owner may still hold a read lease, and the last time of
/// the former content. `restored` is the point that the upload has, if it is of this database.
pub(crate) fn replace(
    tx: &mut Transaction,
    name: &Name,
    upload: &Bytes,
    may_replace: bool,
    limits: &Capacity,
    (change, restored): (&Change, Option<u64>),
) -> Result<(bool, Option<u64>), Error> {
    let mut database = find(tx, name, Kind::SQLite)?.unwrap_or_default();
    if database.file == upload {
        let history = database
            .history
            .as_ref()
            .map(|head| history::load(tx, name, head))
            .transpose()?;
        let former = history
            .unwrap_or_default()
            .segments
            .into_iter()
            .rfind(|one| one.is_whole);
        return Ok((database.is_leased, former.map(|one| one.first.until - 1)));
    }
    if database.size > 0 && !may_replace {
        return Err(Error::Invalid(format!(
            "the database {name} has content; use --replace to overwrite that"
        )));
    }
    let size = uploads::take(tx, name, upload)?.size;
    limits.check(name, database.size, size)?;
    let undo = history::keep_file(tx, name, &mut database, change, size, restored)?;
    remove_files(tx, &mut database)?;
    (database.file, database.size) = (upload.clone(), size);
    database.version += 1;
    database.epoch += 1;
    database.owner = None;
    tx.put_before_writes(name, &database);
    Ok((database.is_leased, undo))
}

pub(super) fn remove_files(tx: &mut Transaction, database: &mut Database) -> Result<(), Error> {
    let journal = database.journal.take().map(|journal| journal.file);
    let files = journal
        .into_iter()
        .chain([std::mem::take(&mut database.file)]);
    for file in files.filter(|file| !file.is_empty()) {
        tx.change_file(FileOp::Remove(records::file_id(&file)?));
    }
    Ok(())
}

pub(crate) fn grant(tx: &mut Transaction, name: &Name, node: &str) -> Result<(), Error> {
    let mut database = existing(tx, name, Kind::SQLite)?;
    let (grants, now) = (&mut database.grants, super::clock::seconds(tx)?);
    grants.retain(|grant| grant.node != node && is_valid(grant, now));
    let (node, until) = (node.to_owned(), now + GRANT_SECONDS);
    grants.insert(0, Grant { node, until });
    grants.truncate(GRANTS_MAX);
    // A user's statements follow, which can then be undone exactly.
    database
        .history
        .iter_mut()
        .for_each(|head| head.needs_point = true);
    tx.put_before_writes(name, &database);
    Ok(())
}

pub(crate) fn is_granted(tx: &mut Transaction, name: &Name, node: &str) -> Result<bool, Error> {
    let database: Option<Database> = tx.get(records::database(name))?;
    let mut grants = database.iter().flat_map(|database| &database.grants);
    let now = super::clock::seconds(tx)?;
    Ok(grants.any(|grant| grant.node == node && is_valid(grant, now)))
}

/// The upper bound ends one that an earlier release has dated by a wrong clock.
fn is_valid(grant: &Grant, now: u64) -> bool {
    (now + 1..=now + 2 * GRANT_SECONDS).contains(&grant.until)
}
