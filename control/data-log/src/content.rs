//! Handles of objects' content: a file ID, and a MAC of it under the blob store's key. A node can therefore read a file only
//! through the store that has it, for which it needs authorization.

use bytes::Bytes;
use euston_data::Error;
use raft_store::FileId;
use ring::hmac::{self, HMAC_SHA256, Key};

use crate::records::{self, Database, ID_BYTES};

pub(crate) fn handle(store: &Database, file: &[u8]) -> Bytes {
    let mac = hmac::sign(&Key::new(HMAC_SHA256, &store.content_key), file);
    [file, mac.as_ref()].concat().into()
}

/// The file of a handle from this store.
pub(crate) fn file(store: &Database, handle: &[u8]) -> Result<FileId, Error> {
    let key = Key::new(HMAC_SHA256, &store.content_key);
    match handle.split_at_checked(ID_BYTES) {
        Some((file, mac))
            if !store.content_key.is_empty() && hmac::verify(&key, file, mac).is_ok() =>
        {
            records::file_id(file)
        }
        _ => Err(Error::NotFound("the blob store has no such object".into())),
    }
}
