//! What the data log needs from the Kubernetes API.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use euston_data::{Error, Kind, Name};

/// A history's default budget is this many times the database's largest size, which counts as at least [`SIZE_MIN`].
const BUDGET_FACTOR: u64 = 4;
const SIZE_MIN: u64 = 64 << 20;
/// History expires in segments of about this part of its time or its bytes.
const SEGMENTS: u64 = 16;

/// How long a database's changes and its deletion can be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    duration: Duration,
    bytes: Option<u64>,
    size_max: u64,
    quota: u64,
}

impl Retention {
    /// Without `bytes`, the budget follows the database's size and its `limits`.
    pub fn new(duration: Duration, bytes: Option<u64>, limits: Limits) -> Self {
        Self {
            duration,
            bytes,
            size_max: limits.database_bytes.min(limits.namespace_bytes),
            quota: limits.namespace_bytes,
        }
    }

    pub(crate) fn micros(self) -> u64 {
        self.duration.as_micros().try_into().unwrap_or(u64::MAX)
    }

    /// `peak` is the largest size within the history.
    pub(crate) fn budget(self, peak: u64) -> u64 {
        self.bytes
            .unwrap_or(BUDGET_FACTOR * peak.max(SIZE_MIN.min(self.size_max)))
            .min(self.namespace_budget())
    }

    /// For all histories in the namespace, whatever their own budgets are.
    pub(crate) fn namespace_budget(self) -> u64 {
        self.quota.saturating_mul(BUDGET_FACTOR)
    }

    /// Raises a budget that a user has set. The default one has room for several copies.
    pub(crate) fn raised_by(mut self, bytes: u64) -> Self {
        self.bytes = self.bytes.map(|set| set.saturating_add(bytes));
        self
    }

    /// Whether a segment of this size and this span of time takes no further point.
    pub(crate) fn is_full(self, (bytes, micros): (u64, u64), peak: u64) -> bool {
        bytes >= self.budget(peak) / SEGMENTS || micros >= self.micros() / SEGMENTS
    }
}

/// What is kept of a deleted database's object.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Origin {
    /// Tells its namespace from a later one of that name.
    pub namespace_uid: String,
    /// What the catalog needs to create the object again.
    pub settings: Bytes,
}

impl Origin {
    /// See the fields.
    pub fn new(namespace_uid: String, settings: Bytes) -> Self {
        Self {
            namespace_uid,
            settings,
        }
    }
}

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

    /// The current retention; `None` if nothing is kept. Called for every commit.
    ///
    /// # Errors
    /// A transient error.
    async fn retention(&self, _name: &Name) -> Result<Option<Retention>, Error> {
        Ok(None)
    }

    /// Whether the database has an object. Without one its retention is unknown, so its history is not shortened.
    fn has_object(&self, _name: &Name) -> bool {
        true
    }

    /// Describes a database that is being deleted.
    ///
    /// # Errors
    /// A transient error.
    async fn origin(&self, _name: &Name) -> Result<Origin, Error> {
        Ok(Origin::default())
    }

    /// The nodes that run a release without replicated data.
    ///
    /// # Errors
    /// A transient error.
    async fn outdated_nodes(&self) -> Result<Vec<String>, Error>;

    /// Tells a namespace from a later one of its name; `None` if it does not exist.
    fn namespace_uid(&self, _namespace: &str) -> Option<String> {
        Some(String::new())
    }

    /// The bytes of events that the namespace's quota still allows. Called after [`Self::limits`], for every commit.
    fn event_bytes_left(&self, _namespace: &str) -> u64 {
        u64::MAX
    }
}
