//! The storage interface for repositories and their contents.

mod files;

use std::collections::BTreeMap;
use std::io;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::watch;

pub(super) use files::{Files, Kept, kept};

/// A repository as the catalogue has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Identifies this content: never 0, and never reused within a repository.
    pub version: u64,
    /// The content, which is opaque to the catalogue.
    pub value: Bytes,
}

/// The result of a [`Catalog::swap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Swap {
    /// It happened.
    Done,
    /// The repository was not at the expected version; nothing happened.
    Moved,
}

/// Why a catalogue operation failed.
#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    /// It is unreachable or did not respond. A [`Catalog::swap`] may still take effect.
    #[error("{0}")]
    Unavailable(String),
    /// It has no room for this.
    #[error("{0}")]
    Full(String),
    /// Its disk failed.
    #[error("the registry's disk: {0}")]
    Disk(#[from] io::Error),
}

/// The index of a registry: one value per repository, shared by all servers of a cluster.
///
/// Operations are linearizable: a read reflects every swap that completed before it, on any server.
/// Implementations need no timeouts; the registry applies them.
#[async_trait]
pub trait Catalog: Send + Sync + 'static {
    /// One repository; `None` if there is no such.
    ///
    /// # Errors
    /// See [`CatalogError`].
    async fn get(&self, name: &str) -> Result<Option<Stored>, CatalogError>;

    /// All repositories at one moment, by name.
    ///
    /// # Errors
    /// See [`CatalogError`].
    async fn load(&self) -> Result<BTreeMap<String, Stored>, CatalogError>;

    /// Replaces a repository that is at version `expected`, 0 if it must not exist, or removes it.
    ///
    /// # Errors
    /// See [`CatalogError`].
    async fn swap(
        &self,
        name: &str,
        expected: u64,
        value: Option<Bytes>,
    ) -> Result<Swap, CatalogError>;

    /// Changes some time after every swap, by whichever server, and may change for no reason.
    fn changes(&self) -> watch::Receiver<u64>;

    /// Whether every server can decode a repository that has sha512 digests.
    fn accepts_sha512(&self) -> bool {
        true
    }
}
