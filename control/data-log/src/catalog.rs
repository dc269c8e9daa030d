//! What the data log needs from the Kubernetes API.

use async_trait::async_trait;
use euston_data::{Error, Kind, Name};

/// The sizes to which data may grow; `u64::MAX` where there is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Of one database.
    pub database_bytes: u64,
    /// Of all databases in its namespace.
    pub namespace_bytes: u64,
}

/// Authorization, `Database` objects and limits.
#[async_trait]
pub trait Catalog: Send + Sync + 'static {
    /// Checks that a pod or standby on the node names the database. Called for every call to a blob store.
    ///
    /// # Errors
    /// [`Error::Forbidden`], or a transient error.
    async fn authorize(&self, node: &str, name: &Name) -> Result<(), Error>;

    /// Checks that the log may create the database, and creates its object if there is none.
    ///
    /// # Errors
    /// If the object is being deleted, has another kind, is not admitted, or has had data.
    async fn admit(&self, name: &Name, kind: Kind) -> Result<(), Error>;

    /// The current limits. Called for every commit.
    ///
    /// # Errors
    /// A transient error.
    async fn limits(&self, name: &Name) -> Result<Limits, Error>;

    /// The nodes that run a release without replicated data.
    ///
    /// # Errors
    /// A transient error.
    async fn outdated_nodes(&self) -> Result<Vec<String>, Error>;
}
