//! Key-value buckets. [`KeyValue`] is the backend; the other modules adapt one interface each.

mod bucket;
mod draft;
mod draft2;
mod spin;

pub(super) use draft2::link_spin_batch;

use super::HasGuest;
use crate::state::Guest;
use async_trait::async_trait;
use bytes::Bytes;
use wasmtime::component::Linker;

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    draft::Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    draft2::Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    spin::Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

/// Where a container's buckets are. Each call happens as a whole or not at all, and sees all that were answered before it.
#[async_trait]
pub trait KeyValue: Send + Sync {
    /// Opens a bucket and returns the name that the calls below know it by. Must not wait for anything.
    ///
    /// # Errors
    /// [`KeyValueError::NoSuchStore`] for what is no name, [`KeyValueError::AccessDenied`] for what the container may not have.
    fn open(&self, name: &str) -> Result<String, KeyValueError>;

    /// What stands at each of `keys`, in that order; `None` for those that are not there. Without `values` they are empty.
    ///
    /// # Errors
    /// A sentence for the guest.
    async fn get(
        &self,
        bucket: &str,
        keys: Vec<String>,
        values: bool,
    ) -> Result<Vec<Option<Versioned>>, KeyValueError>;

    /// Some of the keys that come after `after`, and whether others follow the last of them.
    ///
    /// # Errors
    /// As [`KeyValue::get`].
    async fn list(
        &self,
        bucket: &str,
        after: Option<String>,
    ) -> Result<(Vec<String>, bool), KeyValueError>;

    /// Writes values.
    ///
    /// # Errors
    /// As [`KeyValue::get`].
    async fn set(&self, bucket: &str, pairs: Vec<(String, Bytes)>) -> Result<(), KeyValueError>;

    /// Removes keys, as far as they are there.
    ///
    /// # Errors
    /// As [`KeyValue::get`].
    async fn delete(&self, bucket: &str, keys: Vec<String>) -> Result<(), KeyValueError>;

    /// Adds to a number and returns the sum; a key that is not there is 0.
    ///
    /// # Errors
    /// As [`KeyValue::get`].
    async fn increment(&self, bucket: &str, key: String, delta: i64) -> Result<i64, KeyValueError>;

    /// Writes a value if the key is still at `version`, 0 for not being there. Otherwise nothing happens, and what is there
    /// now comes back.
    ///
    /// # Errors
    /// As [`KeyValue::get`].
    async fn swap(
        &self,
        bucket: &str,
        key: String,
        version: u64,
        value: Bytes,
    ) -> Result<Swapped, KeyValueError>;
}

/// A value, and which write it is of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned {
    /// Never 0, and another one after every write of the key.
    pub version: u64,
    /// The value.
    pub value: Bytes,
}

/// What comes of a [`KeyValue::swap`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Swapped {
    /// It is written.
    Done,
    /// Somebody else has written; this is there now.
    Moved(Option<Versioned>),
}

/// Why a bucket does not do what a guest asks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyValueError {
    /// There cannot be a bucket of this name.
    #[error("there is no such bucket")]
    NoSuchStore,
    /// The container may not open it.
    #[error("the container may not open this bucket")]
    AccessDenied,
    /// Anything else, in a sentence.
    #[error("{0}")]
    Other(String),
}
