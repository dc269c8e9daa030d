//! Uploads: files that are written in several calls, before they become an object, a journal or a database.

use bytes::Bytes;
use euston_data::log::{Append, CHUNK_BYTES};
use euston_data::{Error, Kind, Name};
use raft_store::{FileOp, KeyRange};

use super::{Capacity, Transaction, clock, existing};
use crate::records::{self, Upload};

/// Per database. Further ones fail.
const UPLOADS_MAX: usize = 256;
/// What a database may upload while a disk is nearly full, so that large deletions are still possible.
const FULL_DISK_BYTES_MAX: u64 = 64 << 20;

fn get(tx: &mut Transaction, name: &Name, file: &[u8]) -> Result<Upload, Error> {
    let missing = || Error::NotFound("the upload does not exist; it may have expired".into());
    tx.get(records::upload(name, file))?.ok_or_else(missing)
}

fn all(tx: &Transaction, name: &Name) -> Result<Vec<(Bytes, Upload)>, Error> {
    tx.list(KeyRange::prefix(records::uploads(name)), 0)
}

/// The bytes of a database's uploads.
pub(super) fn size(tx: &Transaction, name: &Name) -> Result<u64, Error> {
    Ok(all(tx, name)?.iter().map(|(_, upload)| upload.size).sum())
}

/// `file` is random.
pub(crate) fn begin(
    tx: &mut Transaction,
    name: &Name,
    file: &Bytes,
    kind: Kind,
) -> Result<(), Error> {
    if all(tx, name)?.len() >= UPLOADS_MAX {
        return Err(Error::Full(format!(
            "the database {name} has {UPLOADS_MAX} unfinished uploads"
        )));
    }
    let upload = Upload {
        size: 0,
        written_at: clock::seconds(tx)?,
        is_object: kind == Kind::Blobs,
    };
    tx.put(records::upload(name, file), &upload);
    tx.change_file(FileOp::Resize(records::file_id(file)?, 0));
    Ok(())
}

pub(crate) fn append(
    tx: &mut Transaction,
    name: &Name,
    call: &Append,
    capacity: &Capacity,
) -> Result<(), Error> {
    let mut upload = get(tx, name, &call.upload)?;
    let length = call.data.len() as u64;
    if call.offset.saturating_add(length) <= upload.size {
        return Ok(());
    }
    if call.offset != upload.size || call.data.len() > CHUNK_BYTES {
        return Err(Error::Invalid(format!(
            "cannot append {length} bytes at {} to an upload of {}",
            call.offset, upload.size
        )));
    }
    if upload.is_object {
        // Without a condition on the database's record, which every write of an object changes.
        let stored = existing(
            &mut Transaction::new(tx.keys, tx.now, tx.group),
            name,
            Kind::Blobs,
        )?
        .size;
        let used = stored + size(tx, name)?;
        capacity.check(name, used, used + length)?;
    } else if length > capacity.disk_bytes && size(tx, name)? + length > FULL_DISK_BYTES_MAX {
        return Err(Error::Full(format!(
            "the database {name} is full: the servers have no free disk space"
        )));
    }
    (upload.size, upload.written_at) = (upload.size + length, clock::seconds(tx)?);
    tx.put(records::upload(name, &call.upload), &upload);
    let file = records::file_id(&call.upload)?;
    tx.change_file(FileOp::Write(file, call.offset, call.data.clone()));
    Ok(())
}

/// Ends an upload, whose file the caller keeps.
pub(super) fn take(tx: &mut Transaction, name: &Name, file: &[u8]) -> Result<Upload, Error> {
    let upload = get(tx, name, file)?;
    tx.delete(KeyRange::Key(records::upload(name, file)));
    Ok(upload)
}

/// Removes an upload and its file, unless it has ended or `keep` says so.
pub(crate) fn abort(
    tx: &mut Transaction,
    key: Bytes,
    keep: impl Fn(&Upload) -> bool,
) -> Result<(), Error> {
    if tx.get(key.clone())?.is_some_and(|upload| !keep(&upload)) {
        tx.change_file(FileOp::Remove(records::file_of_key(&key)?));
        tx.delete(KeyRange::Key(key));
    }
    Ok(())
}
