//! Decisions about databases, without I/O: each reads records through a [`Transaction`] and adds its changes to it.

pub(crate) mod blobs;
pub(crate) mod clock;
pub(crate) mod deleted;
pub(crate) mod history;
pub(crate) mod outbox;
pub(crate) mod removal;
pub(crate) mod sqlite;
pub(crate) mod staging;
pub(crate) mod takeover;
pub(crate) mod uploads;

use bytes::Bytes;
use euston_data::{Error, Kind, Name};
use prost::Message;
use raft_store::{
    Compare, CompareOp, FILE_BYTES_MAX, FileOp, KeyRange, KeyValue, Op, Quota, Revision, Txn,
};

use crate::catalog::Limits;
use crate::records::{self, Database};

/// Reads up to a number of keys in a range; all for 0.
pub(crate) type Keys<'a> = &'a dyn Fn(KeyRange, usize) -> Result<Vec<KeyValue>, Error>;

/// Changes that apply only if every key from [`Transaction::get`] is unchanged.
pub(crate) struct Transaction<'a> {
    keys: Keys<'a>,
    /// Unix seconds by this server's system clock. Timeouts use [`clock::seconds`].
    pub(crate) now: u64,
    /// The ID of the Raft group.
    pub(crate) group: u64,
    txn: Txn,
    files: Vec<FileOp>,
    /// [`Quota::Exempt`] for a step of a deletion, which a full disk does not stop.
    pub(crate) quota: Quota,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(keys: Keys<'a>, now: u64, group: u64) -> Self {
        Self {
            keys,
            now,
            group,
            txn: Txn::default(),
            files: Vec::new(),
            quota: Quota::Enforced,
        }
    }

    pub(crate) fn get<T: Message + Default>(&mut self, key: Bytes) -> Result<Option<T>, Error> {
        let found = (self.keys)(KeyRange::Key(key.clone()), 0)?.pop();
        let revision = found.as_ref().map_or(0, |kv| kv.mod_revision);
        let unchanged = Compare::mod_revision(key, CompareOp::Equal, revision);
        self.txn.compare.push(unchanged);
        found.map(|kv| records::decode(kv.value)).transpose()
    }

    /// The revision at which a key was created, which distinguishes it from an earlier or later one of its name. Reads without
    /// a condition.
    pub(crate) fn created_at(&self, key: Bytes) -> Result<Option<Revision>, Error> {
        let found = (self.keys)(KeyRange::Key(key), 0)?.pop();
        Ok(found.map(|kv| kv.create_revision))
    }

    /// Reads keys without a condition on them.
    pub(crate) fn list<T: Message + Default>(
        &self,
        range: KeyRange,
        limit: usize,
    ) -> Result<Vec<(Bytes, T)>, Error> {
        let found = (self.keys)(range, limit)?.into_iter();
        found
            .map(|kv| Ok((kv.key, records::decode(kv.value)?)))
            .collect()
    }

    pub(crate) fn put(&mut self, key: Bytes, value: &impl Message) {
        self.txn.success.push(Op::put(key, value.encode_to_vec()));
    }

    /// Stores a database's record. Continuous writes would win against every attempt from a more distant server, so a conflict
    /// asks them to pause; see [`crate::log::yield_to_waiting`].
    pub(crate) fn put_before_writes(&mut self, name: &Name, database: &Database) {
        self.put(records::database(name), database);
        self.delete(KeyRange::Key(records::waiting(name)));
        self.txn
            .failure
            .push(Op::put(records::waiting(name), Bytes::new()));
    }

    pub(crate) fn delete(&mut self, range: KeyRange) {
        let prev_kv = false;
        self.txn.success.push(Op::Delete { range, prev_kv });
    }

    pub(crate) fn change_file(&mut self, op: FileOp) {
        self.files.push(op);
    }

    /// Drops the changes so far.
    pub(crate) fn discard(&mut self) {
        self.txn.success.clear();
        self.files.clear();
    }

    /// `None` if it changes nothing.
    pub(crate) fn finish(self) -> Option<(Txn, Vec<FileOp>)> {
        (!self.txn.success.is_empty()).then_some((self.txn, self.files))
    }
}

/// The record of a database that can be used as `kind`; `None` if there is none.
pub(crate) fn find(
    tx: &mut Transaction,
    name: &Name,
    kind: Kind,
) -> Result<Option<Database>, Error> {
    let found: Option<Database> = tx.get(records::database(name))?;
    match &found {
        Some(database) if database.is_deleting => Err(Error::Invalid(format!(
            "the database {name} is being deleted"
        ))),
        Some(database) if database.incoming.is_some() => Err(Error::Unavailable(format!(
            "the database {name} is being recovered"
        ))),
        Some(database) if database.kind() != kind => Err(Error::Invalid(format!(
            "the database {name} has the type {:?}, not {kind:?}",
            database.kind()
        ))),
        _ => Ok(found),
    }
}

pub(crate) fn existing(tx: &mut Transaction, name: &Name, kind: Kind) -> Result<Database, Error> {
    let missing = || Error::NotFound(format!("the database {name} does not exist"));
    find(tx, name, kind)?.ok_or_else(missing)
}

/// Creates an empty database unless there is one.
pub(crate) fn create(
    tx: &mut Transaction,
    name: &Name,
    kind: Kind,
    file: &Bytes,
) -> Result<(), Error> {
    if find(tx, name, kind)?.is_some() {
        return Ok(());
    }
    let mut database = Database {
        is_blobs: kind == Kind::Blobs,
        ..Database::default()
    };
    if kind == Kind::SQLite {
        database.file = file.clone();
        tx.change_file(FileOp::Resize(records::file_id(file)?, 0));
    }
    tx.put(records::database(name), &database);
    Ok(())
}

/// What bounds the growth of one database.
#[derive(Clone, Debug)]
pub(crate) struct Capacity {
    pub(crate) limits: Limits,
    /// The bytes of the namespace's other databases, with their unfinished objects.
    pub(crate) used_by_others: u64,
    /// What the servers' disks can still take from its namespace.
    pub(crate) disk_bytes: u64,
}

impl Capacity {
    /// The size to which a database of `size` bytes may grow, and what limits it.
    pub(crate) fn bytes_max(&self, size: u64) -> (u64, &'static str) {
        let quota = self.limits.namespace_bytes;
        let quota = quota.saturating_sub(self.used_by_others);
        let disk = size.saturating_add(self.disk_bytes).min(FILE_BYTES_MAX);
        let limit = self.limits.database_bytes;
        let bound = (limit, "its spec.maxSize").min((quota, "the namespace's quota"));
        bound.min((
            disk,
            "the namespace's share of the free disk space of the servers",
        ))
    }

    /// Allows any size up to the present one.
    pub(crate) fn check(&self, name: &Name, from: u64, to: u64) -> Result<(), Error> {
        match self.bytes_max(from) {
            (bytes_max, _) if to <= bytes_max.max(from) => Ok(()),
            (_, cause) => Err(Error::Full(format!(
                "the database {name} is full: {to} bytes would exceed {cause}"
            ))),
        }
    }
}
