//! The settings of a node, and its connections to others.

use async_trait::async_trait;
use euston_data::DataLog;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// The node's route for links from other nodes, which upgrade to [`LINK_PROTOCOL`].
pub const LINK_PATH: &str = "/databases/link";
/// The value of the `Upgrade` header.
pub const LINK_PROTOCOL: &str = "euston-sqlite/1";

/// An authenticated connection between two nodes.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Wire for T {}

/// Connects to other nodes.
#[async_trait]
pub trait Dialer: Send + Sync + 'static {
    /// Returns a connection that the node with this [`Config::address`] passes to [`crate::Manager::serve`].
    ///
    /// # Errors
    /// If the node cannot be reached.
    async fn dial(&self, address: &str) -> io::Result<Box<dyn Wire>>;
}

/// The settings of a [`crate::Manager`].
#[derive(Clone)]
pub struct Config {
    /// The servers.
    pub log: Arc<dyn DataLog>,
    /// Other nodes.
    pub dialer: Arc<dyn Dialer>,
    /// Where other nodes reach this one.
    pub address: String,
    /// For the copies of owned databases. It is emptied at the start.
    pub directory: PathBuf,
    /// Databases of one namespace that the node owns at a time; all namespaces get a seventh more. For a further one, the
    /// least recently used of the largest namespace is released.
    pub owned_max: usize,
    /// Before a further database is downloaded, copies that are not in use are released until all fit into this size.
    pub copies_bytes_max: u64,
    /// A copy is in use for this long after a call.
    pub in_use_timeout: Duration,
    /// A database is released after this time without a call, or with calls from only one other node. Each MiB adds a tenth.
    pub idle_timeout: Duration,
    /// An owner that is silent for this long is replaced, unless it still renews its lease.
    /// A caller that is silent for twice as long loses its transactions.
    pub silence_timeout: Duration,
    /// How long calls to the servers are repeated after transient errors.
    pub retry_timeout: Duration,
}

impl Config {
    /// With the default limits.
    pub fn new(
        log: Arc<dyn DataLog>,
        dialer: Arc<dyn Dialer>,
        address: String,
        directory: PathBuf,
    ) -> Self {
        Self {
            log,
            dialer,
            address,
            directory,
            owned_max: 128,
            copies_bytes_max: 2 << 30,
            in_use_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(10),
            silence_timeout: Duration::from_millis(1500),
            retry_timeout: Duration::from_secs(8),
        }
    }
}
