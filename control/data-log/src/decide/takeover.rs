//! Finds out whether an owner still uses a database that another node wants to take.
//!
//! The server writes a challenge into the database's record. Every call that renews the owner's lease removes that or raises
//! the version. So if both are unchanged after the time of a lease, the owner has none.

use bytes::Bytes;
use euston_data::{Error, Kind, Name};

use super::{Transaction, existing};
use crate::records::{self, Database};

/// What changes with the owner, and with each renewal of a challenged lease.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Lease {
    token: Bytes,
    version: u64,
    challenge: Bytes,
}

impl Lease {
    fn of(database: &Database) -> Option<Self> {
        Some(Self {
            token: database.owner.as_ref()?.token.clone(),
            version: database.version,
            challenge: database.challenge.clone(),
        })
    }

    /// That of the owner, if it has this epoch and is not `node`.
    pub(crate) fn find(
        tx: &mut Transaction,
        name: &Name,
        node: &str,
        epoch: u64,
    ) -> Result<Option<Self>, Error> {
        let database = existing(tx, name, Kind::SQLite)?;
        let is_other = database
            .owner
            .as_ref()
            .is_some_and(|owner| owner.node != node && owner.group == tx.group);
        Ok(Self::of(&database).filter(|_| is_other && database.epoch == epoch))
    }

    /// `None` if the owner has committed or changed since. `id` is random; concurrent takeovers share the first one's.
    pub(crate) fn challenge(
        &self,
        tx: &mut Transaction,
        name: &Name,
        id: &Bytes,
    ) -> Result<Option<Self>, Error> {
        let mut database = existing(tx, name, Kind::SQLite)?;
        if Self::of(&database)
            .is_none_or(|now| now.token != self.token || now.version != self.version)
        {
            return Ok(None);
        }
        if database.challenge.is_empty() {
            database.challenge = id.clone();
            tx.put(records::database(name), &database);
        }
        Ok(Self::of(&database))
    }

    pub(crate) fn is_unchanged(&self, tx: &mut Transaction, name: &Name) -> Result<bool, Error> {
        Ok(Self::of(&existing(tx, name, Kind::SQLite)?).as_ref() == Some(self))
    }

    /// Releases the database for its owner, unless that has responded. The challenge must be older than a lease.
    pub(crate) fn expire(&self, tx: &mut Transaction, name: &Name) -> Result<(), Error> {
        let mut database = existing(tx, name, Kind::SQLite)?;
        if Self::of(&database).as_ref() == Some(self) {
            (database.owner, database.is_leased) = (None, false);
            database.challenge.clear();
            tx.put(records::database(name), &database);
        }
        Ok(())
    }
}

/// For each call that renews the owner's lease without raising the version.
pub(crate) fn respond(tx: &mut Transaction, name: &Name, database: &mut Database) {
    if !std::mem::take(&mut database.challenge).is_empty() {
        tx.put(records::database(name), &*database);
    }
}
