//! Key-value buckets. [`KeyValue`] is the backend; the other modules adapt one interface each.

mod bucket;
mod draft;
mod draft2;
mod spin;
mod spin1;
mod wasmcloud;

pub(super) use draft2::link_spin_batch;

use super::HasGuest;
use crate::state::Guest;
use async_trait::async_trait;
use bytes::Bytes;
use wasmtime::component::Linker;

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    draft::Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    draft2::Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    wasmcloud::Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)?;
    spin::Imports::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

/// The backend of a container's buckets. Each call is atomic, and sees the effects of all calls
/// that completed before it.
#[async_trait]
pub trait KeyValue: Send + Sync {
    /// Opens a bucket and returns the name to pass to the other methods. Must not block.
    ///
    /// # Errors
    /// [`KeyValueError::NoSuchStore`] for an invalid name, [`KeyValueError::AccessDenied`] if the
    /// container may not use the bucket.
    fn open(&self, name: &str) -> Result<String, KeyValueError>;

    /// Returns the entry for each of `keys`, in order; `None` for a missing key. If `values` is
    /// false, the values are empty.
    ///
    /// # Errors
    /// A message for the guest.
    async fn get(
        &self,
        bucket: &str,
        keys: Vec<String>,
        values: bool,
    ) -> Result<Vec<Option<Versioned>>, KeyValueError>;

    /// Returns a page of the keys after `after`, and whether more follow.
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

    /// Removes keys. Missing keys are ignored.
    ///
    /// # Errors
    /// As [`KeyValue::get`].
    async fn delete(&self, bucket: &str, keys: Vec<String>) -> Result<(), KeyValueError>;

    /// Adds to a counter and returns the sum. A missing key counts as 0.
    ///
    /// # Errors
    /// As [`KeyValue::get`].
    async fn increment(&self, bucket: &str, key: String, delta: i64) -> Result<i64, KeyValueError>;

    /// Writes a value if the key is still at `version`, where 0 means absent. Otherwise changes
    /// nothing and returns the current entry.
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

/// A value and its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned {
    /// Never 0. Changes with every write of the key.
    pub version: u64,
    /// The value.
    pub value: Bytes,
}

/// The result of a [`KeyValue::swap`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Swapped {
    /// The value was written.
    Done,
    /// The version did not match. Holds the current entry.
    Moved(Option<Versioned>),
}

/// Why a bucket operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyValueError {
    /// The bucket name is invalid.
    #[error("there is no such bucket")]
    NoSuchStore,
    /// The container may not open it.
    #[error("the container may not open this bucket")]
    AccessDenied,
    /// Any other failure, with a message.
    #[error("{0}")]
    Other(String),
}
