//! Spin 1's key-value interface.

use super::KeyValueError;
use super::bucket::{Bucket, Reply, reply};
use crate::host::arguments;
use crate::host::spin1::v1::key_value::{Error, Host};
use crate::host::spin1::{close, resource};
use crate::state::Guest;

impl From<KeyValueError> for Error {
    fn from(error: KeyValueError) -> Self {
        match error {
            KeyValueError::NoSuchStore => Self::NoSuchStore,
            KeyValueError::AccessDenied => Self::AccessDenied,
            KeyValueError::Other(message) => Self::Io(message),
        }
    }
}

/// The bucket behind a handle, or returns `invalid-store`.
macro_rules! bucket {
    ($guest:ident, $handle:ident) => {
        match resource::<Bucket>($guest, $handle) {
            Some(bucket) => $guest.table.get(&bucket)?,
            None => return Ok(Err(Error::InvalidStore)),
        }
    };
}

impl Host for Guest {
    async fn open(&mut self, label: String) -> Reply<u32, Error> {
        Ok(Bucket::open::<Error>(self, &label)?.map(|bucket| bucket.rep()))
    }

    async fn get(&mut self, store: u32, key: String) -> Reply<Vec<u8>, Error> {
        let found = reply::<_, Error>(bucket!(self, store).get(key).await)?;
        Ok(found.and_then(|value| value.ok_or(Error::NoSuchKey)))
    }

    async fn set(&mut self, store: u32, key: String, value: Vec<u8>) -> Reply<(), Error> {
        let _memory = arguments::charge(&self.limits, key.len() + value.len())?;
        reply(bucket!(self, store).set(vec![(key, value)]).await)
    }

    async fn delete(&mut self, store: u32, key: String) -> Reply<(), Error> {
        reply(bucket!(self, store).delete(vec![key]).await)
    }

    async fn exists(&mut self, store: u32, key: String) -> Reply<bool, Error> {
        reply(bucket!(self, store).exists(key).await)
    }

    async fn get_keys(&mut self, store: u32) -> Reply<Vec<String>, Error> {
        let listing = bucket!(self, store).all_keys(self.limits.accounts());
        reply(listing.await.map(|listing| listing.keys.into()))
    }

    async fn close(&mut self, store: u32) -> wasmtime::Result<()> {
        close::<Bucket>(self, store)
    }
}
