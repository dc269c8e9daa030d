//! Stores the events of a SQLite commit with its pages; see [`euston_events::outbox`].

use euston_data::log::{CHUNK_BYTES, Commit};
use euston_data::{Error, Name};
use euston_events::outbox::{EXTENT_OFFSET, Entries};
use prost::Message;

use super::{Transaction, clock, sqlite};
use crate::records::OUTBOX;

/// Of one namespace's outbox, which is in memory.
pub(crate) const BYTES_MAX: u64 = 16 << 20;
/// Owners stop at [`BYTES_MAX`], but each may have a commit in progress. Beyond this, whole commits are refused.
const REFUSED_ABOVE: u64 = 2 * BYTES_MAX;

/// The events of one commit.
pub(crate) struct Publication {
    pub(crate) entries: Entries,
    /// Random.
    pub(crate) id: u128,
    /// The bytes of the namespace's outbox.
    pub(crate) waiting: u64,
}

/// Removes the events from a commit.
pub(crate) fn split_off(call: &mut Commit) -> Result<Option<Entries>, Error> {
    let Some(extent) = call.extents.pop_if(|last| last.offset == EXTENT_OFFSET) else {
        return Ok(None);
    };
    let data = Some(extent.data).filter(|data| data.len() <= CHUNK_BYTES);
    match data.map(Entries::decode) {
        Some(Ok(found)) if !found.entries.is_empty() => Ok(Some(found)),
        _ => Err(Error::Invalid("the commit has invalid events".into())),
    }
}

/// Runs `commit`, and adds the events if that raises the database's version.
pub(crate) fn with_commit<T>(
    tx: &mut Transaction,
    (name, call): (&Name, &Commit),
    events: Option<&Publication>,
    commit: impl FnOnce(&mut Transaction) -> Result<Option<T>, Error>,
) -> Result<Option<T>, Error> {
    let Some(events) = events else {
        return commit(tx);
    };
    let is_new = sqlite::owned(tx, name, &call.token)?.version == call.base_version;
    if is_new && events.waiting > REFUSED_ABOVE {
        return Err(Error::Full(
            "too many events of the namespace wait for a Broker".into(),
        ));
    }
    let reply = commit(tx)?;
    if is_new && reply.is_some() {
        let record = Entries {
            stored_at: clock::seconds(tx)?,
            ..events.entries.clone()
        };
        tx.put(format!("{OUTBOX}{name}/{:032x}", events.id).into(), &record);
    }
    Ok(reply)
}
